"""A client of the HTTP API."""

import http.client
import socket
import ssl
from contextlib import closing
from dataclasses import dataclass

from .checks import TIMEOUT_S, expect


@dataclass
class Api:
    address: str
    port: int
    # The name that the certificate must have, and the only CA to trust, in PEM.
    server_name: str
    authority: str

    def get(self, path: str, token: str | None = None) -> str:
        """Returns the body, and fails unless the status is 200."""
        # As from a browser: only those get the dashboard.
        headers = {"Accept": "text/html,*/*"} | ({"Authorization": f"Bearer {token}"} if token else {})
        context = ssl.create_default_context(cadata=self.authority)
        with closing(http.client.HTTPConnection(self.server_name, self.port)) as connection:
            tcp = socket.create_connection((self.address, self.port), TIMEOUT_S)
            connection.sock = context.wrap_socket(tcp, server_hostname=self.server_name)
            connection.request("GET", path, headers=headers)
            response = connection.getresponse()
            body = response.read().decode()
        expect(response.status == 200, f"GET {path} returned {response.status}: {body}")
        return body
