"""Sends the same random commands to gateways and to Redis, and compares the results."""
