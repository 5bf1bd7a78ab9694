package main

import (
	"context"
	"encoding/json"
	"log"
	"maps"
	"os"
	"sync"
	"time"
)

const stepInterval = 20 * time.Millisecond

var openJournal = sync.OnceValues(func() (*os.File, error) {
	return os.OpenFile(os.Getenv("DRIVER_JOURNAL"), os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o600)
})

// worker runs the blocks of a work command.
type worker command

func (w worker) run(ctx context.Context, claim claim) {
	defer w.record("done", 0, nil)
	for range w.Rounds {
		entered := false
		err := claim.inBlock(ctx, func(ctx context.Context, token uint64) error {
			entered = true
			return w.block(ctx, token)
		})
		if !entered {
			w.record("error", 0, describe(err))
		}
		if err != nil {
			return
		}
	}
}

func (w worker) block(ctx context.Context, token uint64) error {
	defer w.record("end", token, nil)
	end := time.Now().Add(w.Work.duration())
	for {
		// The time is read first, so that the lock was held then even if the process is paused in between.
		now := time.Now()
		if ctx.Err() != nil {
			w.record("lost", token, object{"reason": reason(ctx)})
			time.Sleep(w.Cleanup.duration())
			return ctx.Err()
		}
		w.record("step", token, object{"at_us": now.UnixMicro()})
		if !now.Before(end) {
			return nil
		}
		select {
		case <-ctx.Done():
		case <-time.After(min(stepInterval, time.Until(end))):
		}
	}
}

func (w worker) record(event string, token uint64, more object) {
	line := object{"worker": w.Worker, "lock": w.Lock, "event": event, "token": token, "at_us": time.Now().UnixMicro()}
	maps.Copy(line, more)
	journal, err := openJournal()
	if err == nil {
		err = json.NewEncoder(journal).Encode(line)
	}
	if err != nil {
		log.Fatal(err)
	}
}
