"""Everything that one upgrade of one cluster needs. It imports no optional feature."""
