"""The commands that run and use a network. Each module holds one command, a group of them, or a part of one."""
