package holdfast

import (
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"testing"
)

const readmeProgram = `package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"slices"
	"time"

	holdfast "holdfast.dev/client"
)

var ctx, endpoints = context.Background(), os.Args[1:]
var client, _ = holdfast.FromEnvironment()

func writeReport(ctx context.Context, token uint64) error {
	fmt.Println("report:", token > 0)
	return ctx.Err()
}

func main() {
	for i, example := range []func() error{%s} {
		if err := example(); err != nil {
			log.Fatal("example ", i, ": ", err)
		}
	}
}
`

// The examples run in a module outside the checkout, with the files of a pod's volume.
func TestTheExamplesInTheReadme(t *testing.T) {
	ctx, client := onNode(t)
	examples := ""
	for _, block := range regexp.MustCompile("(?s)```go\n(.*?)```").FindAllSubmatch(must(os.ReadFile("README.md")), -1) {
		examples += fmt.Sprintf("func() error {\n%s},\n", block[1])
	}
	dir, node := t.TempDir(), startNode()
	writeFile(dir, "main.go", fmt.Sprintf(readmeProgram, examples))
	writeFile(dir, "endpoint", node.Endpoints[0])
	writeFile(dir, "namespace", client.namespace)
	writeFile(dir, "ca.crt", string(must(os.ReadFile(node.CAFile))))
	writeFile(dir, "token", string(must(os.ReadFile(node.TokenFile))))
	writeFile(dir, "ci.token", string(must(os.ReadFile(node.TokenFile))))
	must(client.InNamespace("default").Put(ctx, "app/color", []byte("red")))

	run := func(args ...string) string {
		command := exec.CommandContext(ctx, "go", args...)
		command.Dir, command.Env = dir, environment("HOLDFAST_POD_DIR="+dir, "GOPROXY=off", "GOWORK=off")
		output, err := command.CombinedOutput()
		if err != nil {
			t.Fatalf("go %v: %v\n%s", args, err, output)
		}
		return string(output)
	}
	run("mod", "init", "example")
	run("mod", "edit", "-replace", "holdfast.dev/client="+must(os.Getwd()))
	run("get", "holdfast.dev/client")
	wantText(t, run("run", ".", node.Endpoints[0]), "report: true\nreport: true\ntheme set: true\nthe theme exists\ncolor: red\n")
	wantText(t, string(must(client.Get(ctx, "report/status")).Value), "ready")
}
