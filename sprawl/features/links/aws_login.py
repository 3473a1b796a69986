"""Authenticates a link to Amazon MSK with IAM. The AWS_MSK_IAM message is a signed connect request."""

from __future__ import annotations

import json
import re
from collections.abc import Mapping
from typing import Any, Final
from urllib.parse import parse_qsl, urlsplit

from botocore.auth import SigV4QueryAuth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from botocore.exceptions import BotoCoreError, ClientError
from botocore.session import Session

from sprawl import __version__
from sprawl.base.wire.sasl import SaslError

_REGION_IN_HOST: Final = re.compile(r"\.kafka(?:-serverless)?\.([a-z0-9-]+)\.amazonaws\.com(?:\.cn)?$")
_MESSAGE_VERSION: Final = "2020_10_22"
_VALID_SECONDS: Final = 900


class AwsSigner:
    def __init__(self, options: Mapping[str, str]) -> None:
        """Takes the options of `sasl.jaas.config`. If they contain no keys, the broker's own credentials are used."""
        self._options = options
        self._credentials: Any = None

    def message(self, host: str) -> str:
        """Returns the login for a broker. Blocks while it gets credentials. Raises `SaslError`."""
        request = AWSRequest("GET", f"kafka://{host}/", params={"Action": "kafka-cluster:Connect"})
        try:
            region = self._region(host)
            SigV4QueryAuth(self._current_credentials(), "kafka-cluster", region, expires=_VALID_SECONDS).add_auth(
                request
            )
        except (BotoCoreError, ClientError) as problem:
            raise SaslError(f"no credentials for AWS: {problem}") from None
        signed = {name.lower(): value for name, value in parse_qsl(urlsplit(request.url).query)}
        return json.dumps({"version": _MESSAGE_VERSION, "host": host, "user-agent": f"sprawl/{__version__}", **signed})

    def _region(self, host: str) -> str:
        if region := self._options.get("awsRegion"):
            return region
        if match := _REGION_IN_HOST.search(host):
            return match[1]
        raise SaslError(f'the host name {host} contains no AWS region: add awsRegion="..." to sasl.jaas.config')

    def _current_credentials(self) -> Any:
        options = self._options
        if self._credentials is None and "username" in options:
            self._credentials = Credentials(options["username"], options["password"], options.get("awsSessionToken"))
        if self._credentials is None:
            self._credentials = Session(profile=options.get("awsProfileName")).get_credentials()
        if self._credentials is None:
            raise SaslError(
                "this broker has no credentials for AWS: give it a role, or add an access key to sasl.jaas.config as "
                'username="..." password="..."'
            )
        return self._credentials.get_frozen_credentials()
