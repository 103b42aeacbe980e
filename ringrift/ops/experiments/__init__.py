"""`ringrift experiment`: train a control and its variants, and play them against each other.

`design` lists the runs, `training` runs each as `ringrift learn`, `matches` plays the models, and
`report` states the verdicts. `workflow` is the entry point.
"""
