"""Build, sign and send the transactions of the commands that pay."""
