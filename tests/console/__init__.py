"""The web console: its files, and the page in a browser."""
