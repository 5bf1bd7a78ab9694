package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"time"
)

// interrupt runs short blocks, cancels each at a seeded moment, and returns how many did not end normally.
func interrupt(ctx context.Context, claim claim, rounds int, seed uint64) (int, error) {
	prefix := claim.lock
	run := func(ctx context.Context, round int) error {
		claim.lock = fmt.Sprint(prefix, "/", round%10)
		return claim.inBlock(ctx, func(ctx context.Context, _ uint64) error {
			select {
			case <-ctx.Done():
			case <-time.After(2 * time.Millisecond):
			}
			return ctx.Err()
		})
	}
	usual := time.Hour
	for round := range 3 {
		startedAt := time.Now()
		if err := run(ctx, round); err != nil {
			return 0, err
		}
		usual = min(usual, time.Since(startedAt))
	}
	random := rand.New(rand.NewPCG(seed, 0))
	interrupted := 0
	for round := range rounds {
		ctx, cancel := context.WithTimeout(ctx, time.Duration(1.3*random.Float64()*float64(usual)))
		err := run(ctx, round)
		isCancelled := ctx.Err() != nil
		cancel()
		if err != nil && !isCancelled {
			return 0, err
		}
		if err != nil {
			interrupted++
		}
	}
	return interrupted, nil
}
