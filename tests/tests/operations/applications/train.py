"""Plays one program through a mesh for node/packaging/train, and compares nothing.

    STARLING=BINARY LLVM_PROFILE_FILE=PATTERN train.py PROGRAM
"""

import importlib
import pathlib
import signal
import sys
import tempfile

from lab import fronts
from lab.play import Lab

EXIT_TIMEOUT_S = 30


class RecordingMesh(fronts.Mesh):
    """Nodes that get time to exit, since a killed one writes no counts."""

    def stop(self) -> None:
        try:
            for server in self.servers:
                server.process.terminate()
            for server in self.servers:
                server.process.wait(EXIT_TIMEOUT_S)
        finally:
            super().stop()


def main(name: str) -> None:
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated"))
    program = importlib.import_module(f"programs.{name}")
    with tempfile.TemporaryDirectory(prefix="starling-lab-") as folder:
        root = pathlib.Path(folder)
        # Servers that give up root must still reach their files.
        root.chmod(0o755)
        play = Lab(program, root, is_verbose=False).play(RecordingMesh)

    print(f"- {name}: {len(play.results)} requests, and {len(play.exchanges)} at the program")
    sys.exit(play.error)


if __name__ == "__main__":
    main(sys.argv[1])
