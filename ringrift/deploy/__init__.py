"""Run nodes under a service manager, and deploy and upgrade them over SSH."""
