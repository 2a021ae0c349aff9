"""pawl decodes host responses, its cache and journals in several threads at once."""

import subprocess
import sys

FIRST_USE = """
import threading
import msgspec

begun, decoded = threading.Event(), threading.Event()

def held_up():
    if not begun.is_set():
        begun.set()
        decoded.wait()
    return int

class Inner(msgspec.Struct):
    number: "held_up()"

class Outer(msgspec.Struct):
    inner: Inner

def decode():
    print(msgspec.json.decode(b'{"inner": {"number": 1}}', type=Outer).inner.number)

first = threading.Thread(target=decode)
first.start()
begun.wait()
threading.Timer(1, decoded.set).start()
decode()
first.join()
"""
"""One thread blocks while msgspec reads a type's annotations, and another decodes that type."""


def test_two_threads_can_decode_a_new_type_concurrently() -> None:
    """With msgspec 0.22 this ends in a segmentation fault."""
    done = subprocess.run(
        [sys.executable, "-c", FIRST_USE], capture_output=True, text=True, check=False
    )
    assert (done.returncode, done.stdout.split()) == (0, ["1", "1"]), done.stderr
