"""Users and their rights, on a simulated cluster with real gateways."""
