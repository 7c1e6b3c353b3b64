package dispatch

import (
	"fmt"
	"maps"
	"slices"
	"sync"

	"github.com/muster-hq/muster/fsm/model"
)

// Limits of live output, in bytes.
const (
	maxLivePerOrganization = 4 << 20
	maxLivePerResponse     = 128 << 10 // JSON can inflate it sixfold, and messages between nodes are at most 1 MiB
	liveOverhead           = 128       // charged for each part in addition to its text
)

// liveOutput keeps the newest output of each organization's running executions in memory.
type liveOutput struct {
	mu    sync.Mutex
	last  uint64
	parts map[string][]livePart // by organization, the oldest first
	bytes map[string]int
}

type livePart struct {
	number                uint64
	rollout, hostID, text string
}

func (p livePart) size() int { return len(p.text) + liveOverhead }

func newLiveOutput() *liveOutput {
	return &liveOutput{parts: map[string][]livePart{}, bytes: map[string]int{}}
}

// add appends output, and deletes the oldest of the organization if it has too much.
func (l *liveOutput) add(e *model.ExecutionRow, text string) {
	l.mu.Lock()
	defer l.mu.Unlock()

	l.last++
	part := livePart{l.last, e.Rollout, e.HostID, text}
	parts := l.parts[e.OrgID]
	parts = append(parts, part)
	size := l.bytes[e.OrgID] + part.size()
	for ; size > maxLivePerOrganization; parts = parts[1:] {
		size -= parts[0].size()
		parts[0] = livePart{}
	}

	l.parts[e.OrgID] = parts
	l.bytes[e.OrgID] = size
}

// keep deletes the output of every rollout whose key is not in rollouts.
func (l *liveOutput) keep(rollouts map[string]bool) {
	l.mu.Lock()
	defer l.mu.Unlock()

	for orgID, parts := range l.parts {
		l.parts[orgID] = slices.DeleteFunc(parts, func(p livePart) bool {
			if !rollouts[p.rollout] {
				l.bytes[orgID] -= p.size()
			}

			return !rollouts[p.rollout]
		})
	}

	maps.DeleteFunc(l.parts, func(_ string, parts []livePart) bool { return len(parts) == 0 })
	maps.DeleteFunc(l.bytes, func(_ string, size int) bool { return size == 0 })
}

// Live lets a user follow commands while they run on hosts. It returns the output that the commands of one rollout have
// produced after cursor, up to maxLivePerResponse bytes, and the cursor for the next call. Hosts are identified by id
// rather than by name.
//
// The output is only kept in this leader's memory, so a cursor includes the Raft term. With an empty cursor, or a
// cursor from another term, Live starts at the oldest output that it has.
func (d *Dispatcher) Live(orgID, rolloutID, cursor string) model.LiveOutput {
	// A cursor is "TERM-NUMBER", with the number of the last part that the caller has.
	var term, after uint64
	if _, err := fmt.Sscanf(cursor, "%d-%d", &term, &after); err != nil || term != d.cfg.Term {
		after = 0
	}

	d.live.mu.Lock()
	defer d.live.mu.Unlock()

	out := model.LiveOutput{Lines: []model.LiveLines{}}
	size := 0
	key := model.RolloutKey(orgID, rolloutID)
	for _, part := range d.live.parts[orgID] {
		if part.rollout != key || part.number <= after {
			continue
		}

		size += part.size()
		if size > maxLivePerResponse {
			break
		}

		out.Lines = append(out.Lines, model.LiveLines{Host: part.hostID, Text: part.text})
		after = part.number
	}

	out.Cursor = fmt.Sprintf("%d-%d", d.cfg.Term, after)
	return out
}
