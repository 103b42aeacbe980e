"""Fixtures shared by the integration tests."""

from tests.support.integration.fixtures import network as network
