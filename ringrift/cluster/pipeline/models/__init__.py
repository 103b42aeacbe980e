"""Where a configuration's models start, what each continues from, and how they are rated."""
