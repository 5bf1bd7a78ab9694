package holdfast

import (
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
)

func sse(event, id, data string) string {
	return fmt.Sprintf(": comment\r\n\r\nid: %s\r\nevent: %s\ndata: %s\n\n", id, event, data)
}

func putEvent(history string, revision int) string {
	return sse("change", fmt.Sprint(history, "-", revision), fmt.Sprintf(`{"revision":%d,"changes":[{"op":"put","key":"k","value":"v"}]}`, revision))
}

func TestAWatchResumesWithoutGapsOrDuplicates(t *testing.T) {
	t.Parallel()
	compacted := sse("error", "", `{"code":"revision-compacted"}`)
	firstBatch := sse("state", "", `{"revision":4,"items":[{"key":"a"}],"more":true}`)
	// Each connection is the Last-Event-ID that it must have, and the stream that it gets.
	type connections = [][2]string
	for name, c := range map[string]struct {
		options     WatchOptions
		connections connections
		want        string
		err         error
	}{
		"cut event and duplicate": {WatchOptions{}, connections{
			{"", putEvent("a", 1) + strings.TrimSuffix(putEvent("a", 2), "\n")},
			{"a-1", putEvent("a", 1) + putEvent("a", 2) + compacted},
		}, "[1:put 2:put]", ErrCompacted},
		"cut state": {WatchOptions{InitialState: true}, connections{
			{"", firstBatch},
			{"", firstBatch + sse("state", "a-4", `{"revision":4,"items":[{"key":"b"}]}`)},
			{"a-4", putEvent("a", 5) + compacted},
		}, "[4:a 4:b 5:put]", ErrCompacted},
		"newer server": {WatchOptions{}, connections{
			{"", sse("change", "a-1", `{"revision":1,"changes":[{"op":"new","key":1},{"op":"expire","key":"k"}]}`) + sse("new", "a-2", "?")},
			{"a-2", compacted},
		}, "[1:expire]", ErrCompacted},
		"position from the server": {WatchOptions{}, connections{
			{"", sse("error", "", `{"code":"no-leader","retryable":true,"resume":"a-3"}`)},
			{"a-3", sse("progress", "a-9", `{"revision":9}`) + sse("error", "", `{"code":"unauthenticated"}`)},
			{"a-9", compacted},
		}, "[]", ErrCompacted},
		"silence":       {WatchOptions{}, connections{{"", putEvent("a", 1) + "freeze"}, {"a-1", compacted}}, "[1:put]", ErrCompacted},
		"other history": {WatchOptions{After: "a-1"}, connections{{"a-1", putEvent("b", 2)}}, "[]", ErrHistoryChanged},
		"missing state": {WatchOptions{InitialState: true}, connections{{"", putEvent("a", 1)}}, "[]", ErrProtocol},
		"wrong id":      {WatchOptions{}, connections{{"", sse("progress", "a-9", `{"revision":8}`)}}, "[]", ErrProtocol},
		"bad position":  {WatchOptions{After: "12"}, nil, "[]", ErrInvalid},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var count atomic.Int32
			client := mockClient(t, func(w http.ResponseWriter, r *http.Request) {
				// A hedged request can repeat a connection, so skip ahead only when the position allows it.
				index := min(int(count.Load()), len(c.connections)-1)
				for index > 0 && c.connections[index][0] != r.Header.Get("Last-Event-ID") {
					index--
				}
				if c.connections[index][0] != r.Header.Get("Last-Event-ID") {
					reject(400, "invalid-header", "no", false)(w, r)
					return
				}
				count.Add(1)
				w.Header().Set("Content-Type", "text/event-stream")
				text, freezes := strings.CutSuffix(c.connections[index][1], "freeze")
				fmt.Fprint(w, text)
				if freezes {
					w.(http.Flusher).Flush()
					freeze(w, r)
				}
			})
			var got []string
			var last error
			for event, err := range client.Watch(testContext(t), "", c.options) {
				for _, item := range event.Items {
					got = append(got, fmt.Sprint(event.Revision, ":", item.Key))
				}
				for _, change := range event.Changes {
					got = append(got, fmt.Sprint(event.Revision, ":", change.Op))
				}
				last = err
			}
			wantError(t, last, c.err)
			wantText(t, got, c.want)
		})
	}
}
