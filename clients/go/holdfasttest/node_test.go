package holdfasttest_test

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	holdfast "holdfast.dev/client"
	"holdfast.dev/client/holdfasttest"
)

func needProgram(t *testing.T) {
	if os.Getenv("HOLDFAST_BIN") == "" {
		t.Skip("HOLDFAST_BIN is not set")
	}
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func wantMessage(t *testing.T, err error, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if err == nil || !strings.Contains(err.Error(), part) {
			t.Fatalf("got the error %v, want one with %q", err, part)
		}
	}
}

func TestRevokeTakesALockFromAllItsHolders(t *testing.T) {
	needProgram(t)
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	defer cancel()
	node := holdfasttest.NewNode(t)
	const name = "s3://bucket/a b"
	wantMessage(t, node.Revoke(name), name, "no holder")
	var locks []*holdfast.Lock
	for range 2 {
		lock, err := node.Client().Lock(ctx, name, holdfast.Shared())
		check(t, err)
		locks = append(locks, lock)
	}
	wantMessage(t, node.RevokeIn("other", name), `"other"`)
	check(t, node.Revoke(name))
	for _, lock := range locks {
		if _, err := node.Client().Put(ctx, "k", nil, holdfast.Fenced(lock.Guard())); !errors.Is(err, holdfast.ErrStaleToken) {
			t.Fatalf("a guarded write gave %v", err)
		}
		select {
		case <-lock.Context().Done():
		case <-ctx.Done():
		}
		if cause := context.Cause(lock.Context()); cause != holdfast.ErrRevoked {
			t.Fatalf("the lock ended with %v", cause)
		}
	}
}

func TestANodeIgnoresTheEnvironmentAndEndsWithItsTest(t *testing.T) {
	needProgram(t)
	data := t.TempDir()
	t.Setenv("TMPDIR", data)
	t.Setenv("HOLDFAST_NAMESPACE", "other")
	t.Setenv("HOLDFAST_TOKEN_FILE", filepath.Join(data, "missing"))
	t.Setenv("HOLDFAST_OUTPUT", "invalid")
	t.Run("test", func(t *testing.T) {
		node := holdfasttest.NewNode(t)
		_, err := node.Client().Put(context.Background(), "k", nil)
		check(t, err)
		if entries, _ := os.ReadDir(data); len(entries) == 0 {
			t.Fatal("the node has its data elsewhere")
		}
	})
	if entries, _ := os.ReadDir(data); len(entries) > 0 {
		t.Fatalf("the node has left %v", entries)
	}
}

func TestAMissingProgramIsExplained(t *testing.T) {
	t.Setenv("HOLDFAST_BIN", "")
	t.Setenv("PATH", t.TempDir())
	_, err := holdfasttest.Start()
	wantMessage(t, err, "HOLDFAST_BIN", "PATH")
}

func TestAFailedStartShowsTheErrorOutput(t *testing.T) {
	dir := t.TempDir()
	check(t, os.WriteFile(filepath.Join(dir, "holdfast"), []byte("#!/bin/sh\necho the disk is full >&2\nexit 3\n"), 0o700))
	t.Setenv("HOLDFAST_BIN", "")
	t.Setenv("PATH", dir)
	_, err := holdfasttest.Start()
	wantMessage(t, err, "the disk is full", "exit status 3")
}
