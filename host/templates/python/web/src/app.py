"""A private to-do list for each user. Importing a module adds its parts to the service."""

import accounts
import attachments
import todos
from service import service

__all__ = ["accounts", "attachments", "service", "todos"]
