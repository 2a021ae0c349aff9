"""After a timeout, the lab prints the errors that explain it."""

from lab.logs import last_errors

REFUSED = "10:00:59 kubelet[80]: E1231 dial tcp 198.18.0.10:6443: connect: connection refused"


def test_cause_is_not_hidden_by_repeated_errors_of_another_program() -> None:
    log = [
        f"10:00:01 containerd[70]: level=error RunPodSandbox {'x' * 900} cpu.weight: no such file",
        "10:00:02 systemd[1]: Started kubelet.service.",
        *(f"10:00:{n} kubelet[80]: E1231 cannot sync pod {n}ab" for n in range(10, 50)),
        REFUSED,
    ]
    cause, repeated = last_errors("\n".join(log))
    assert cause.endswith("cpu.weight: no such file")
    assert len(cause) < 700
    assert repeated == log[-2]


def test_connection_errors_are_shown_if_there_are_no_others() -> None:
    assert last_errors(REFUSED) == [REFUSED]
