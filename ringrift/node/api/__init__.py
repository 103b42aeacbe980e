"""The HTTP API of a node: routes, views, metrics and operator actions."""
