package main

import (
	"context"

	holdfast "holdfast.dev/client"
)

// handle is a held lock or lock set.
type handle interface {
	Context() context.Context
	Release() error
}

// claim is the claim fields of a command.
type claim struct {
	client  *holdfast.Client
	lock    string
	also    []string
	mode    holdfast.Mode
	options []holdfast.LockOption
}

func (d *driver) claim(c command) claim {
	result := claim{client: d.client, lock: c.Lock, also: c.Also, options: []holdfast.LockOption{
		holdfast.TTL(c.TTL.duration()),
		holdfast.InSession(d.sessions[c.Session]),
		holdfast.MinHold(c.MinHold.duration()),
		holdfast.MaxHold(c.MaxHold.duration()),
	}}
	if !c.Forever {
		result.options = append(result.options, holdfast.Wait(c.Wait.duration()))
	}
	if c.Shared {
		result.mode = holdfast.Shared()
	}
	return result
}

func (c claim) lockOptions() []holdfast.LockOption {
	return append([]holdfast.LockOption{c.mode}, c.options...)
}

// acquire returns a handle, and the token of the first lock.
func (c claim) acquire(ctx context.Context) (handle, uint64, error) {
	if len(c.also) == 0 {
		lock, err := c.client.Lock(ctx, c.lock, c.lockOptions()...)
		if err != nil {
			return nil, 0, err
		}
		return lock, lock.Token(), nil
	}
	modes := map[string]holdfast.Mode{c.lock: c.mode}
	for _, name := range c.also {
		modes[name] = c.mode
	}
	set, err := c.client.LockSet(ctx, modes, c.options...)
	if err != nil {
		return nil, 0, err
	}
	return set, set.Tokens()[c.lock], nil
}

// inBlock runs work under the claim. The client has no block for a lock set, so that gets a deferred release.
func (c claim) inBlock(ctx context.Context, work func(ctx context.Context, token uint64) error) error {
	if len(c.also) == 0 {
		return c.client.WithLock(ctx, c.lock, func(ctx context.Context, lock *holdfast.Lock) error {
			return work(ctx, lock.Token())
		}, c.lockOptions()...)
	}
	set, token, err := c.acquire(ctx)
	if err != nil {
		return err
	}
	defer set.Release()
	return work(set.Context(), token)
}
