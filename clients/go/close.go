package holdfast

import (
	"context"
	"errors"
	"sync"
	"time"
)

// workGrace is how long the work of WithLock gets to end after it was told to.
const workGrace = 5 * time.Second

var errWorkRuns = errors.New("the session is left to expire, because work still runs under one of its locks")

// Close closes all sessions as [Session.Close] does, and then stops all calls and watches. It waits up to 5 s
// for work to end, and gives up on the cluster after 5 s without a response.
func (c *Client) Close() { c.shutDown(c.closeSessions) }

// CloseKeepingSessions stops all calls, watches and keepalives, and cancels the contexts of all sessions and
// locks. It releases nothing: sessions keep their claims and ephemeral keys until they expire.
func (c *Client) CloseKeepingSessions() { c.shutDown(nil) }

func (t *transport) shutDown(closeSessions func([]*Session)) {
	t.closeOnce.Do(func() {
		var group sync.WaitGroup
		for end := range t.closers.Range {
			spawn(&group, *end.(*func()))
		}
		sessions := t.renewer.seal()
		if closeSessions != nil {
			closeSessions(sessions)
		}
		group.Wait()
		t.close()
		for _, s := range sessions {
			s.lease.end(ErrClosed)
		}
		t.closeIdleConnections()
	})
}

func (t *transport) closeSessions(sessions []*Session) {
	stopSessions(ErrClosed, sessions...)
	ctx, giveUp := context.WithCancel(context.Background())
	defer giveUp()
	var group sync.WaitGroup
	slots := make(chan struct{}, sessionCallsMax)
	for _, s := range sessions {
		slots <- struct{}{}
		spawn(&group, func() {
			err := s.delete(ctx, min(cleanUpTimeout, t.timeout))
			if err != nil && ctx.Err() == nil {
				t.warn("cannot end the session", "session", s.id, "error", err)
			}
			if isTransient(err) {
				giveUp()
			}
			<-slots
		})
	}
	group.Wait()
}

// Close cancels the contexts of the session and its locks, and waits up to 5 s for the work of [Client.WithLock]
// to return. It then ends the session, which frees its locks and deletes its ephemeral keys. The lock delay
// applies to every lock that its holder has not released.
//
// If Close fails, the session expires after its TTL. That includes work that still runs, so do not call
// it from such work.
func (s *Session) Close() error { return s.close(ErrReleased, s.transport.timeout) }

func (s *Session) close(cause error, timeout time.Duration) error {
	defer s.transport.delayClose()()
	stopSessions(cause, s)
	return s.delete(context.Background(), timeout)
}

// delayClose keeps a close of the client from cutting a request off, until done is called.
func (t *transport) delayClose() (done func()) {
	closing, done := context.WithCancel(context.Background())
	t.atClose(closing, func() { sleep(closing, cleanUpTimeout) })
	return done
}

// stopSessions tells the users of sessions to stop, and keeps renewing while they do.
func stopSessions(cause error, sessions ...*Session) {
	for _, s := range sessions {
		s.lease.dismiss(cause)
	}
	grace, cancel := context.WithTimeout(context.Background(), workGrace)
	defer cancel()
	for _, s := range sessions {
		for c := range s.claims.Range {
			c.(*claim).awaitEnd(grace)
		}
	}
	for _, s := range sessions {
		s.lease.end(cause)
	}
}

// awaitEnd waits for a claim that ends by itself. A handle does not.
func (c *claim) awaitEnd(ctx context.Context) {
	if c.inUse.Load() && !c.scoped {
		return
	}
	select {
	case <-c.ended:
	case <-ctx.Done():
	}
}

// delete ends a stopped session on the server, unless that would take a lock from running work.
func (s *Session) delete(ctx context.Context, timeout time.Duration) error {
	if !s.mayExist.Load() {
		return nil
	}
	r := s.transport.deletion(s.path(), timeout)
	for key := range s.claims.Range {
		switch c := key.(*claim); {
		case !c.inUse.Load():
		case c.scoped:
			return &Error{Applied: AppliedNo, cause: errWorkRuns}
		case s.lockDelay > 0:
			r.query = map[string][]string{"lost": {"true"}}
		}
	}
	if _, err := s.transport.call(ctx, r); err != nil && !s.deleted.Load() {
		return err
	}
	s.deleted.Store(true)
	return nil
}

func spawn(group *sync.WaitGroup, work func()) {
	group.Add(1)
	go func() {
		defer group.Done()
		work()
	}()
}
