"""The fault campaign's clients distinguish one failed API server from an outage."""

from collections.abc import Iterator

from support.lab.campaign.clients import poll_balancer


def test_every_server_is_tried_after_a_failure_behind_the_load_balancer() -> None:
    rounds: list[list[int]] = []
    round_robin: list[int] = []

    def ticks() -> Iterator[None]:
        for _ in range(5):
            round_robin[:] = [1, 2, 3]  # Other clients always leave server 1 next in line.
            rounds.append([])
            yield

    def request() -> bool:
        server = round_robin.pop(0)
        rounds[-1].append(server)
        return server != 1 or len(rounds) > 3

    poll_balancer(request, 3, ticks())
    assert [sorted(servers) for servers in rounds] == [[1], [1, 2, 3], [1, 2, 3], [1, 2, 3], [1]]
