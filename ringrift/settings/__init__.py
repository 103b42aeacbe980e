"""What every process needs to start: settings, profiles, variables and the data directory."""
