"""Scripts and functions, and the search for the keys that they use."""
