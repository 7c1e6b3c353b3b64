package model

import (
	"cmp"
	"encoding/json"
	"time"
)

// DefaultDeadline is how late a scheduled run may start if its schedule sets no deadline.
const DefaultDeadline = "1h"

// Schedule is the part of a workflow's row that says when it runs and in whose name, and how its last runs went.
type Schedule struct {
	Version  int      `json:"version"` // counts its edits; 0 if the workflow has no schedule
	Cron     string   `json:"cron,omitempty"`
	At       string   `json:"at,omitempty"`
	Deadline string   `json:"deadline,omitempty"`
	Disabled bool     `json:"disabled,omitempty"` // it is paused, or has had its single run
	OwnedBy  Actor    `json:"ownedBy"`            // its runs have this actor's permissions
	Editors  []string `json:"editors,omitempty"`  // IDs of the users behind its last edit

	// ComodIT's routes return these fields as they were submitted. They have no effect.
	Comodit        json.RawMessage `json:"comodit,omitempty" secret:"operation.arguments"`
	ComoditEnabled json.RawMessage `json:"comoditEnabled,omitempty"`

	Next      time.Time      `json:"next,omitzero"` // zero if there is no next run
	LastRun   time.Time      `json:"lastRun,omitzero"`
	Error     string         `json:"error,omitempty"` // why the last run did not start
	Runs      int            `json:"runs,omitempty"`
	Rollout   string         `json:"rollout,omitempty"`   // ID of the last run, if it is a rollout
	StagedRun string         `json:"stagedRun,omitempty"` // ID of the last run, if it has stages
	Unstarted []UnstartedRun `json:"unstarted,omitempty"` // the latest ones, oldest first
}

// UnstartedRun is a scheduled run that has left no rollout.
type UnstartedRun struct {
	Time   time.Time    `json:"time"`
	State  RolloutState `json:"state"` // failed, missed, skipped, or pending while it waits for a gate
	Reason string       `json:"reason"`
}

// ValidateSchedule checks when a workflow runs, and can return an Invalid error. Each value may be empty.
// cronField and dateField name the fields in errors.
func ValidateSchedule(cronField, cron, dateField, date, deadline string) error {
	var c checker
	if cron != "" {
		_, err := ParseCron(cron)
		c.checkAt(cronField, err)
	}

	_, err := ParseTime(dateField, date)
	c.checkAt(dateField, err)
	if deadline != "" {
		_, err := commandTime("deadline", deadline)
		c.check(err)
	}

	return c.err()
}

// LastRunID returns the ID of the run that the schedule has started last, or "".
func (s *Schedule) LastRunID() string { return cmp.Or(s.StagedRun, s.Rollout) }

// IsDue reports whether the time of the next run has come.
func (s *Schedule) IsDue(now time.Time) bool { return !s.Next.IsZero() && !s.Next.After(now) }

// IsMissed reports whether it is too late for every run that has become due.
func (s *Schedule) IsMissed(now time.Time) bool {
	deadline, _ := commandTime("deadline", cmp.Or(s.Deadline, DefaultDeadline)) // it was validated
	earliest := now.Add(-deadline)
	return s.Next.Before(earliest) && (s.Cron == "" || s.NextRun(earliest).After(now))
}

// IsPaused reports whether someone has disabled the schedule. The scheduler also disables it after its single run.
func (s *Schedule) IsPaused() bool {
	at, _ := ParseTime("at", s.At) // it was validated
	hasRunOnce := s.Cron == "" && s.At != "" && !s.LastRun.Before(at)
	return s.Disabled && !hasRunOnce
}

// NextRun returns the time of the next run, or the zero time if the schedule is disabled, invalid or has no more runs.
//
// With a cron expression, that is the first match after the given time, but not before At. Without one, it is At, even
// if that time has passed, until the workflow has run.
func (s *Schedule) NextRun(after time.Time) time.Time {
	date, err := ParseTime("at", s.At)
	if err != nil || s.Disabled {
		return time.Time{}
	}

	if s.Cron == "" {
		if !date.IsZero() && s.LastRun.Before(date) {
			return date
		}

		return time.Time{}
	}

	c, err := ParseCron(s.Cron)
	if err != nil {
		return time.Time{}
	}

	if date.After(after) {
		// Next returns a time strictly after its argument, so step back to let the date itself match.
		after = date.Add(-time.Nanosecond)
	}

	return c.Next(after)
}

// Upcoming returns the times of the next five runs, starting at Next. The result is not nil.
func (s *Schedule) Upcoming() []string {
	const limit = 5
	runs := []string{}

	// Step a copy through its runs, so that the result follows the scheduler's own logic.
	future := *s
	for next := s.Next; !next.IsZero() && len(runs) < limit; next = future.NextRun(next) {
		runs = append(runs, FormatTime(next))
		future.LastRun = next
	}

	return runs
}
