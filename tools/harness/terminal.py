"""Runs a program on a real terminal, so that a test can read its screen and press keys. Needs tmux."""

from __future__ import annotations

import subprocess
from uuid import uuid4

from tools.harness.waiting import until


class TmuxTerminal:
    """Runs a tmux server of its own, so that it touches no other session."""

    def __init__(self) -> None:
        self._server = f"test-{uuid4().hex[:8]}"

    def run(self, *command: str) -> None:
        without_size = ("env", "-u", "COLUMNS", "-u", "LINES")  # Textual prefers them to the terminal's real size
        self._tmux("new-session", "-d", "-x", "160", "-y", "40", *without_size, *command)

    def shows(self, *words: str, pressing: str = "") -> None:
        """Waits until all words are on the screen. Repeats a key, because a program may ignore keys while it loads."""

        def are_visible() -> bool:
            screen = self._tmux("capture-pane", "-p")
            if pressing and words[0] not in screen:
                self._tmux("send-keys", pressing)
            return all(word in screen for word in words)

        until(f"{', '.join(words)} on the screen", are_visible, seconds=200, pause=0.5)

    def press(self, key: str) -> None:
        self._tmux("send-keys", key)

    def close(self) -> None:
        self._tmux("kill-server")

    def _tmux(self, *words: str) -> str:
        done = subprocess.run(
            ["tmux", "-L", self._server, *words], capture_output=True, text=True, timeout=20, check=True
        )
        return done.stdout
