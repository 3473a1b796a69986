"""The S3 server that holds a stored bucket."""

from tests.tiers.objects.conftest import moto_endpoint

__all__ = ["moto_endpoint"]
