"""Record `pawl demo` in a terminal, and write the recording as an animated SVG without scripts.

python tools/record_demo.py docs/images/demo.svg
"""

import fcntl
import os
import pty
import re
import struct
import subprocess
import sys
import tempfile
import termios
import time
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from html import escape
from itertools import groupby
from pathlib import Path

COLUMNS, ROWS = 100, 30
CELL_WIDTH, CELL_HEIGHT, MARGIN = 8, 18, 16
PROMPT = b"[y/N]"
QUIET_SECONDS = 0.03
"""Output that arrives without a pause of this length belongs to the same frame."""
FRAME_SECONDS, LINE_SECONDS, END_SECONDS = 0.15, 0.18, 7.0
"""Playback time per frame, per new line, and after the last frame. Using the recorded times instead
would make the animation depend on the speed of the machine."""
CONTROL = re.compile(r"\x1b\[([\d;?]*)([A-Za-z])|(.)", re.DOTALL)
STYLES = {
    "1": "font-weight:700",
    "2": "opacity:.65",
    "7": "fill:#e3b341",
    "31": "fill:#ff7b72",
    "32": "fill:#56d364",
    "33": "fill:#e3b341",
    "35": "fill:#d2a8ff",
    "36": "fill:#79c0ff",
}
"""CSS by SGR code. Reverse video (7) is shown as a color."""

Line = tuple[tuple[str, str], ...]
"""The cells of a line, each a character and its CSS classes."""


@dataclass(frozen=True)
class Recording:
    """The exit code of a command, and all lines of its terminal after each burst of output."""

    exit_code: int
    frames: list[list[Line]]

    @property
    def text(self) -> str:
        lines = self.frames[-1] if self.frames else []
        return "\n".join("".join(character for character, _ in line) for line in lines)


def record(
    argv: Sequence[str], directory: Path, answers: Sequence[str] = (), columns: int = COLUMNS
) -> Recording:
    """Run a command in a terminal, and type the next answer (or "n") at each yes/no prompt."""
    master, slave = pty.openpty()
    fcntl.ioctl(slave, termios.TIOCSWINSZ, struct.pack("4H", ROWS, columns, 0, 0))
    environment = {"TERM": "xterm", "COLUMNS": str(columns), "LINES": str(ROWS), "NO_COLOR": ""}
    process = subprocess.Popen(
        argv, cwd=directory, stdin=slave, stdout=slave, stderr=slave, env=os.environ | environment
    )
    os.close(slave)
    bursts: list[bytes] = []
    remaining, prompts, last_read = iter(answers), 0, 0.0
    # Linux reports the end of a terminal's output as an OSError.
    with process, open(master, "r+b", buffering=0) as terminal, suppress(OSError):
        while chunk := terminal.read(65536):
            if time.monotonic() - last_read > QUIET_SECONDS:
                bursts.append(b"")
            bursts[-1] += chunk
            last_read = time.monotonic()
            if b"".join(bursts).count(PROMPT) > prompts:
                prompts += 1
                terminal.write(f"{next(remaining, 'n')}\n".encode())
    return Recording(process.returncode, list(emulate(bursts)))


def emulate(bursts: Sequence[bytes]) -> Iterator[list[Line]]:
    """Yield the lines after each burst. Supports only the escape sequences that pawl prints."""
    lines: list[Line] = [()]
    row, column, style = 0, 0, ""
    for burst in bursts:
        for arguments, command, character in CONTROL.findall(burst.decode(errors="replace")):
            if command == "m":
                codes = [f" s{code}" for code in arguments.split(";") if code in STYLES]
                style = "" if arguments in ("", "0") else style + "".join(codes)
            elif command == "A":
                row -= int(arguments or 1)
            elif command == "K":
                lines[row] = ()
            elif character == "\r":
                column = 0
            elif character == "\n":
                row += 1
                lines += [()] * (row + 1 - len(lines))
            elif character:
                line = lines[row]
                lines[row] = (*line[:column], (character, style.strip()), *line[column + 1 :])
                column += 1
        yield lines[: row + 1]


def render(frames: Sequence[list[Line]]) -> str:
    """Return an SVG that plays the frames in a loop, or shows the last one if it cannot animate."""
    wrapped = [
        [line[i : i + COLUMNS] for line in frame for i in range(0, len(line) or 1, COLUMNS)]
        for frame in frames
    ]
    starts, total, height = [], 0.0, 0
    for frame in wrapped:
        starts.append(total)
        total += FRAME_SECONDS + LINE_SECONDS * max(0, len(frame) - height)
        height = max(height, len(frame))
    total += END_SECONDS

    def animate(element: str, attribute: str, values: Sequence[str]) -> str:
        changes = [i for i, value in enumerate(values) if i == 0 or value != values[i - 1]]
        return (
            f'<{element} attributeName="{attribute}" calcMode="discrete" dur="{total:.1f}s" '
            f'repeatCount="indefinite" values="{";".join(values[i] for i in changes)}" '
            f'keyTimes="{";".join(f"{starts[i] / total:.3f}" for i in changes)}"/>'
        )

    texts = []
    for row, line in dict.fromkeys(item for frame in wrapped for item in enumerate(frame)):
        if line:
            shown = ["inline" if frame[row : row + 1] == [line] else "none" for frame in wrapped]
            texts.append(
                f'<text y="{(row + 1) * CELL_HEIGHT - 4}" display="{shown[-1]}">{_spans(line)}'
                f"{animate('animate', 'display', shown)}</text>"
            )
    scroll = [f"0 {-CELL_HEIGHT * max(0, len(frame) - ROWS)}" for frame in wrapped]
    width, height = COLUMNS * CELL_WIDTH + 2 * MARGIN, ROWS * CELL_HEIGHT
    return "\n".join(
        (
            f'<svg xmlns="http://www.w3.org/2000/svg" width="{width}" '
            f'viewBox="0 0 {width} {height + 2 * MARGIN}" role="img">',
            "<title>pawl demo upgrades a simulated cluster</title>",
            '<style>text{font:13px ui-monospace,Menlo,Consolas,"DejaVu Sans Mono",monospace;'
            "fill:#e6edf3;white-space:pre}",
            "".join(f".s{code}{{{css}}}" for code, css in STYLES.items()) + "</style>",
            '<rect width="100%" height="100%" rx="8" fill="#161b22"/>',
            f'<svg x="{MARGIN}" y="{MARGIN}" height="{height}">',
            f'<g transform="translate({scroll[-1]})" xml:space="preserve">',
            animate('animateTransform type="translate"', "transform", scroll),
            *texts,
            "</g></svg></svg>\n",
        )
    )


def _spans(line: Line) -> str:
    spans = []
    for style, cells in groupby(line, key=lambda cell: cell[1]):
        text = escape("".join(character for character, _ in cells), quote=False)
        spans.append(f'<tspan class="{style}">{text}</tspan>' if style else text)
    return "".join(spans)


def main(output: Path) -> None:
    with tempfile.TemporaryDirectory() as directory:
        recording = record([sys.executable, "-m", "pawl", "demo"], Path(directory))
    if recording.exit_code:
        sys.exit(f"pawl demo exited with code {recording.exit_code}:\n{recording.text}")
    command: Line = tuple((character, "s1") for character in "$ pawl demo")
    output.write_text(render([[command, *frame] for frame in ([], *recording.frames)]))


if __name__ == "__main__":
    main(Path(sys.argv[1]))
