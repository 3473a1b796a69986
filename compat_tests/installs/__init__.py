"""The documented ways to install Sprawl, from a package index and outside the checkout."""
