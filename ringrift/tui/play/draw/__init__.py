"""Draw the state of a `Controller` as styled, clickable lines, without Textual."""
