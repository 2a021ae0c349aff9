"""The application layer: operations such as plan, run and rollback, and the setup code that
connects optional features to pawl's core."""
