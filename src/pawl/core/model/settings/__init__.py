"""Types for pawl.yaml and fleet.yaml, with one module per configuration section."""
