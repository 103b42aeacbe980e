"""Drawing primitives: styles, lines, charts and tables. They know nothing about the cluster."""
