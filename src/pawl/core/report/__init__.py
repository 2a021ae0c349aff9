"""Build and render the report of a run: its verdict, indicators, tables and charts."""
