package holdfast

import (
	"bufio"
	"bytes"
	"time"
)

// silenceLimit is how long a stream may be idle. A healthy node sends an event every second.
const silenceLimit = 2500 * time.Millisecond

// frame is a server-sent event.
type frame struct {
	event, id string
	data      []byte
}

// readFrame reads the next complete event. It calls hangUp, which must make the read fail, if the stream
// is silent for too long. Comments do not count, because a proxy can send them for a dead node.
func readFrame(reader *bufio.Reader, hangUp func()) (frame, error) {
	silence := time.AfterFunc(silenceLimit, hangUp)
	defer silence.Stop()
	var f frame
	var line []byte
	for {
		part, more, err := reader.ReadLine()
		if err != nil {
			return frame{}, err
		}
		if line = append(line, part...); len(line)+len(f.data) > responseBytesMax {
			return frame{}, failure(AppliedNo, ErrProtocol, "an event is too large")
		}
		if len(line) > 0 && line[0] != ':' {
			silence.Reset(silenceLimit)
		}
		if more {
			continue
		}
		if len(line) == 0 {
			if f.data != nil {
				return f, nil
			}
			f = frame{}
		}
		name, value, _ := bytes.Cut(line, []byte(":"))
		value = bytes.TrimPrefix(value, []byte(" "))
		switch string(name) {
		case "event":
			f.event = string(value)
		case "id":
			f.id = string(value)
		case "data":
			f.data = append(append(f.data, value...), '\n')
		}
		line = line[:0]
	}
}
