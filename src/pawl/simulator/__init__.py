"""A cluster simulator that implements pawl's interfaces to all external systems, in virtual
time."""
