"""Replaces the checkout app of django-oscar with one that charges each order once."""
