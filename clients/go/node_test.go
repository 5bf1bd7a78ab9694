package holdfast

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
)

// stopNode is set once a test has started the node.
var stopNode = func() {}

func TestMain(m *testing.M) {
	os.Unsetenv("HTTPS_PROXY")
	os.Unsetenv("https_proxy")
	m.Run()
	stopNode()
}

// startNode starts the secure node that all tests share, and returns the settings of its admin.
var startNode = sync.OnceValue(func() Config {
	command := exec.Command(os.Getenv("HOLDFAST_BIN"), "dev", "--secure", "--nodes", "1", "--base-port", fmt.Sprint(freePorts()))
	command.Env, command.Stderr = environment(), os.Stderr
	dieWithParent(command)
	output := must(command.StdoutPipe())
	check(command.Start())
	stopNode = func() {
		command.Process.Signal(os.Interrupt)
		command.Wait()
	}
	export := regexp.MustCompile(`HOLDFAST_ENDPOINT=(\S+) HOLDFAST_CA_FILE=(\S+) HOLDFAST_TOKEN_FILE=(\S+)`)
	for lines := bufio.NewScanner(output); lines.Scan(); {
		if match := export.FindStringSubmatch(lines.Text()); match != nil {
			go io.Copy(io.Discard, output)
			return Config{Endpoints: match[1:2], CAFile: match[2], TokenFile: match[3]}
		}
	}
	panic("the node did not start")
})

// environment returns this process's variables without Holdfast's, and the given ones.
func environment(variables ...string) []string {
	return append(slices.DeleteFunc(os.Environ(), func(v string) bool { return strings.HasPrefix(v, "HOLDFAST_") }), variables...)
}

// freePorts returns the first of four free ports below the ephemeral range.
func freePorts() int {
	for {
		base, free := 20000+rand.N(10000), true
		for port := base; port < base+4 && free; port++ {
			listener, err := net.Listen("tcp", fmt.Sprint("127.0.0.1:", port))
			if free = err == nil; free {
				listener.Close()
			}
		}
		if free {
			return base
		}
	}
}

// onNode returns a client of the node, in a new namespace.
func onNode(t *testing.T) (context.Context, *Client) {
	if os.Getenv("HOLDFAST_BIN") == "" {
		t.Skip("HOLDFAST_BIN is not set")
	}
	t.Parallel()
	ctx, client := testContext(t), connect(t, startNode()).InNamespace("test-"+randomID())
	must(client.call(ctx, write(http.MethodPut, client.path(), nil, nil)))
	return ctx, client
}
