"""The handlers that drive a replica, or one of its components, through a sequence of events."""
