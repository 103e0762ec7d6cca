"""Loads a service of OpenStack for gunicorn, whose own arguments the service would take for its options."""

import importlib
import os
import sys


def load(service: str, module: str) -> object:
    del sys.argv[1:]
    os.environ[f"OS_{service.upper()}_CONFIG_DIR"] = os.path.abspath(service)
    os.environ[f"OS_{service.upper()}_CONFIG_FILES"] = f"{service}.conf"
    return importlib.import_module(module).application
