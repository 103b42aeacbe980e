"""Set up a process's logging, and write and display its log files."""
