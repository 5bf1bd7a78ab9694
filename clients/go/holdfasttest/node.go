// Package holdfasttest starts a real Holdfast node for a test.
//
// It runs the program that HOLDFAST_BIN names, or else holdfast from the PATH.
package holdfasttest

import (
	"bufio"
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	holdfast "holdfast.dev/client"
)

// timeout limits the start of a node, its stop, and each request to it.
const timeout = time.Minute

// Node is a cluster of one node on a free loopback port. It has no authentication, and keeps no data after its stop.
type Node struct {
	// Endpoint is the node's URL, as in http://127.0.0.1:PORT.
	Endpoint string

	client *holdfast.Client
	close  func()
}

// NewNode starts a node, and stops it when the test and its subtests have ended. It fails the test if the node does
// not start.
func NewNode(t testing.TB) *Node {
	t.Helper()
	node, err := Start()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(node.Close)
	return node
}

// Start starts a node without a test, as in TestMain. The node runs until [Node.Close], or until this process ends.
func Start() (*Node, error) {
	program, err := exec.LookPath(cmp.Or(os.Getenv("HOLDFAST_BIN"), "holdfast"))
	if err != nil {
		return nil, fmt.Errorf("holdfasttest: set HOLDFAST_BIN to the holdfast program, or put that on the PATH: %w", err)
	}
	command := exec.Command(program, "dev", "--nodes", "1", "--base-port", "0", "--output", "json", "--stop-with-stdin")
	command.Env = slices.DeleteFunc(os.Environ(), func(variable string) bool { return strings.HasPrefix(variable, "HOLDFAST_") })
	var errorOutput bytes.Buffer
	command.Stderr = &errorOutput
	command.WaitDelay = time.Second // in case the program is a script whose child keeps the output open
	input, err := command.StdinPipe()
	if err != nil {
		return nil, fmt.Errorf("holdfasttest: %w", err)
	}
	output, err := command.StdoutPipe()
	if err == nil {
		err = command.Start()
	}
	if err != nil {
		return nil, fmt.Errorf("holdfasttest: %w", err)
	}
	stop := func() error {
		input.Close()
		defer time.AfterFunc(timeout, func() { command.Process.Kill() }).Stop()
		return command.Wait()
	}

	node := &Node{}
	node.Endpoint, err = readEndpoint(output)
	if err == nil {
		node.client, err = holdfast.New(holdfast.Config{Endpoints: []string{node.Endpoint}})
	}
	if err != nil {
		err = errors.Join(err, stop())
		return nil, fmt.Errorf("holdfasttest: %s did not start: %w\n%s", program, err, &errorOutput)
	}
	node.close = sync.OnceFunc(func() {
		node.client.Close()
		_ = stop() // a test cannot depend on how its node ends
	})
	return node, nil
}

// readEndpoint waits for the line that a node prints when it serves.
func readEndpoint(output io.ReadCloser) (string, error) {
	defer time.AfterFunc(timeout, func() { output.Close() }).Stop()
	line, err := bufio.NewReader(output).ReadBytes('\n')
	if errors.Is(err, os.ErrClosed) {
		return "", fmt.Errorf("it printed no endpoint within %v", timeout)
	}
	var started struct{ Endpoint string }
	if err != nil || json.Unmarshal(line, &started) != nil || started.Endpoint == "" {
		return "", fmt.Errorf("it printed %q instead of its endpoint", line)
	}
	return started.Endpoint, nil
}

// Client returns a client of the node, in the namespace "default". It ignores the environment's settings, is the
// same for every call, and is closed with the node.
func (n *Node) Client() *holdfast.Client { return n.client }

// Close closes the client, stops the node and waits until its data is removed. It is safe to repeat.
func (n *Node) Close() { n.close() }
