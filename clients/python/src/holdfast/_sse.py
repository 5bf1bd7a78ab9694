"""An incremental parser of server-sent events."""

from dataclasses import dataclass, field

from ._wire import BODY_BYTES_MAX


@dataclass
class Frame:
    event: str = ""
    id: str | None = None
    data: list[str] = field(default_factory=list)


class Parser:
    def __init__(self) -> None:
        self._line = bytearray()
        self._frame = Frame()
        self._size = 0
        self._is_after_return = False

    @property
    def is_within_frame(self) -> bool:
        """Whether a frame is incomplete. A comment does not start one."""
        return self._size > 0 or bytes(self._line[:1]) not in (b"", b":")

    def push(self, chunk: bytes) -> list[Frame]:
        """Returns the frames that these bytes complete. Raises ValueError if the stream is malformed."""
        frames = []
        # Unlike text, bytes split only at CR and LF, so U+2028 in a value does not end a line.
        for piece in chunk.splitlines(keepends=True):
            is_continuation, self._is_after_return = self._is_after_return and piece == b"\n", piece.endswith(b"\r")
            if is_continuation:
                continue
            self._line += piece.rstrip(b"\r\n")
            if self._size + len(self._line) > BODY_BYTES_MAX:
                raise ValueError(f"an event is larger than {BODY_BYTES_MAX} bytes")
            if piece.endswith((b"\r", b"\n")) and (frame := self._end_line()):
                frames.append(frame)
        return frames

    def _end_line(self) -> Frame | None:
        line, self._line = self._line, bytearray()
        if not line:
            frame, self._frame, self._size = self._frame, Frame(), 0
            return frame if frame.data else None
        name, _, value = line.decode("utf-8-sig").partition(":")
        value = value.removeprefix(" ")
        self._size += len(line) if name else 0
        if name == "event":
            self._frame.event = value
        elif name == "id":
            self._frame.id = value
        elif name == "data":
            self._frame.data.append(value)
        return None
