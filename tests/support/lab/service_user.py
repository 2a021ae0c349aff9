"""Clients of the lab's Services. They use only the standard library and curl."""

import json
import subprocess
import threading
import time
from collections import Counter
from collections.abc import Callable
from urllib.request import ProxyHandler, build_opener

from lab.cluster import Lab
from lab.machines.network import NETNS, netns
from lab.roles.load_balancer import NODE_PORTS

TIMEOUT_SECONDS = 10


class ServiceUser:
    """Sends requests for the duration of a `with` block, and records those that fail.

    `web` requests reach the replicated workload through the load balancer. `in-cluster` requests
    reach the `kubernetes` Service from the node that served the last `web` request.
    """

    def __init__(self, lab: Lab) -> None:
        self._lab, self._network = lab, lab.spec.network
        self._opener = build_opener(ProxyHandler({}))
        self._stop = threading.Event()
        self._threads = [
            threading.Thread(target=self._repeat, args=arguments, daemon=True)
            for arguments in (("web", self._get_web, 0.2), ("in-cluster", self._get_api, 1.0))
        ]
        self.requests: Counter[str] = Counter()
        self.failures: dict[str, list[str]] = {"web": [], "in-cluster": []}

    def __enter__(self) -> ServiceUser:
        self._get_web()
        for thread in self._threads:
            thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._stop.set()
        for thread in self._threads:
            thread.join()

    def _repeat(self, name: str, request: Callable[[], None], seconds: float) -> None:
        while not self._stop.wait(seconds):
            self.requests[name] += 1
            try:
                request()
            except Exception as error:
                self.failures[name].append(f"{time.strftime('%X')} {error!r}")

    def _get_web(self) -> None:
        url = f"http://{self._network.load_balancer}:{NODE_PORTS['web']}/"
        with self._opener.open(url, timeout=TIMEOUT_SECONDS) as response:
            self._node = json.load(response)["node"]

    def _get_api(self) -> None:
        namespace = NETNS / netns(self._lab.name, self._node)
        if not namespace.exists():  # A terminated node has no clients, so no request is sent.
            self.requests["in-cluster"] -= 1
            return
        command = ["nsenter", f"--net={namespace}", "curl", "-fsS"]
        command += ["--noproxy", "*", "--max-time", str(TIMEOUT_SECONDS)]
        command += ["--cacert", str(self._lab.dir.pki / "ca.crt")]
        command += [f"https://{self._network.api_service}/version"]
        done = subprocess.run(command, capture_output=True, text=True, check=False)
        if done.returncode:
            raise OSError(done.stderr.strip())
