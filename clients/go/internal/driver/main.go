// Driver exposes the client to a test harness, with the protocol in clients/DRIVER.md.
package main

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"sync"
	"time"

	holdfast "holdfast.dev/client"
)

type object = map[string]any

var outputMutex sync.Mutex

func emit(message object) {
	message["at_ns"] = time.Now().UnixNano()
	outputMutex.Lock()
	defer outputMutex.Unlock()
	if err := json.NewEncoder(os.Stdout).Encode(message); err != nil {
		fatal(err)
	}
}

func fatal(err error) {
	fmt.Fprintln(os.Stderr, "driver:", err)
	os.Exit(1)
}

func main() {
	var d driver
	input := bufio.NewScanner(os.Stdin)
	input.Buffer(nil, 64<<20)
	for input.Scan() {
		var c command
		if err := json.Unmarshal(input.Bytes(), &c); err != nil {
			emit(object{"id": c.ID, "error": describe(fmt.Errorf("%w: %v", holdfast.ErrInvalid, err))})
		} else if c.Op == "connect" {
			d.serve(c)
		} else {
			go d.serve(c)
		}
	}
	if err := input.Err(); err != nil {
		fatal(err)
	}
}

func (d *driver) serve(c command) {
	result, events, err := d.run(c)
	if err != nil {
		emit(object{"id": c.ID, "error": describe(err)})
		return
	}
	emit(object{"id": c.ID, "ok": result})
	if events != nil {
		events()
	}
}

func describe(err error) object {
	description := object{"kind": "other", "applied": holdfast.AppliedNo, "message": err.Error()}
	failure := &holdfast.Error{}
	if errors.As(err, &failure) {
		description["applied"] = failure.Applied
	}
	switch {
	case failure.Code != "":
		description["kind"], description["code"] = "problem", failure.Code
	case errors.Is(err, holdfast.ErrInvalid):
		description["kind"] = "invalid"
	case errors.Is(err, holdfast.ErrProtocol):
		description["kind"] = "protocol"
	case errors.Is(err, holdfast.ErrOutcomeUnknown):
		description["kind"] = "unknown"
	case errors.Is(err, holdfast.ErrUnreachable):
		description["kind"] = "unreachable"
	}
	return description
}
