"""The observed cluster state, and parsers for the data that components report."""
