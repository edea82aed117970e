"""Damaged logs and engines: how nodes notice, salvage and repair them."""
