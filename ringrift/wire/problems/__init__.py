"""The kinds of problem that health reports, alerts and `ringrift doctor` share."""
