"""Commands that wait, and the elements that they give back."""
