"""Types for pawl.yaml, with one module per configuration section."""
