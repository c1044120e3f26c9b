"""One unary gRPC call at a time over plain HTTP/2, for scripts that write more than the JSON gateway can decode quickly.

It does not decode headers, so a failed call has no status: it is one whose response has no message.
"""

import socket
import struct

DATA, HEADERS, RST_STREAM, SETTINGS, PING, GOAWAY, WINDOW_UPDATE = 0, 1, 3, 4, 6, 7, 8
END_STREAM, ACK, END_HEADERS = 1, 1, 4
INITIAL_WINDOW_SIZE = 4
DEFAULT_WINDOW, FRAME_BYTES_MAX = 65535, 16384


def field(number, data):
    """A length-delimited protobuf field whose number is below 16."""
    prefix, length = [number << 3 | 2], len(data)
    while length > 127:
        prefix.append(length & 127 | 128)
        length >>= 7
    return bytes([*prefix, length]) + data


def frame(kind, flags, stream, payload=b""):
    return struct.pack(">IBI", len(payload) << 8 | kind, flags, stream) + payload


class Connection:
    def __init__(self, host, port, timeout):
        self.socket = socket.create_connection((host, port), timeout)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.reader, self.authority = self.socket.makefile("rb"), f"{host}:{port}"
        self.stream, self.initial_window, self.connection_window = -1, DEFAULT_WINDOW, DEFAULT_WINDOW
        self.socket.sendall(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + frame(SETTINGS, 0, 0))

    def close(self):
        self.reader.close()
        self.socket.close()

    def call(self, path, message):
        """Returns whether the call succeeded. The response must be smaller than 64 KiB."""
        self.stream += 2
        # What the stream may send beyond the initial window.
        self.credit, self.has_message, self.has_ended = 0, False, False
        headers = {":method": "POST", ":scheme": "http", ":path": path, ":authority": self.authority, "content-type": "application/grpc", "te": "trailers"}
        block = b"".join(b"\0%c%s%c%s" % (len(name), name.encode(), len(value), value.encode()) for name, value in headers.items())
        frames, rest = [frame(HEADERS, END_HEADERS, self.stream, block)], memoryview(struct.pack(">BI", 0, len(message)) + message)
        while not self.has_ended:
            while (size := min(len(rest), FRAME_BYTES_MAX, self.connection_window, self.initial_window + self.credit)) > 0:
                frames.append(frame(DATA, END_STREAM if size == len(rest) else 0, self.stream, rest[:size]))
                rest, self.connection_window, self.credit = rest[size:], self.connection_window - size, self.credit - size
            self.socket.sendall(b"".join(frames))
            frames = self.receive()
        self.socket.sendall(b"".join(frames))
        return self.has_message

    def read(self, size):
        data = self.reader.read(size)
        if len(data) < size:
            raise ConnectionError(f"{self.authority} has closed the connection")
        return data

    def receive(self):
        """Handles one frame, and returns the frames that respond to it."""
        first, flags, stream = struct.unpack(">IBI", self.read(9))
        kind, payload = first & 255, self.read(first >> 8)
        if kind == GOAWAY:
            raise ConnectionError(f"{self.authority} is closing the connection")
        if kind == SETTINGS and not flags & ACK:
            self.initial_window = dict(struct.iter_unpack(">HI", payload)).get(INITIAL_WINDOW_SIZE, self.initial_window)
            return [frame(SETTINGS, ACK, 0)]
        if kind == PING and not flags & ACK:
            return [frame(PING, ACK, 0, payload)]
        if kind == WINDOW_UPDATE and stream == 0:
            self.connection_window += int.from_bytes(payload, "big")
        elif kind == WINDOW_UPDATE and stream == self.stream:
            self.credit += int.from_bytes(payload, "big")
        elif stream == self.stream:
            self.has_ended = kind == RST_STREAM or kind in (DATA, HEADERS) and bool(flags & END_STREAM)
            if kind == DATA and payload:
                self.has_message = True
                return [frame(WINDOW_UPDATE, 0, 0, struct.pack(">I", len(payload)))]
        return []
