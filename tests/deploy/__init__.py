"""Tests of the files in deploy/. `make kubernetes-test` runs this package."""
