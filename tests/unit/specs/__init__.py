"""Check that the tables, examples and references in the documents match the code."""
