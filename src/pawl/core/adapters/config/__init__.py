"""Loads and validates pawl.yaml, and generates its schema, reference page and initial draft."""

from pawl.core.adapters.config.find import find_config, find_config_if_any
from pawl.core.adapters.config.load import load_config

__all__ = ["find_config", "find_config_if_any", "load_config"]
