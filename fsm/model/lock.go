package model

import "time"

// Lock is the part of a row that says whether its object is locked, by whom, and since when.
type Lock struct {
	Locked   bool      `json:"locked,omitempty"`
	LockedBy string    `json:"lockedBy,omitempty"`
	LockedAt time.Time `json:"lockedAt,omitzero"`
}

// NewLock returns either a lock that is held by a user, or the unlocked state.
func NewLock(locked bool, by string, at time.Time) Lock {
	if !locked {
		return Lock{}
	}

	return Lock{Locked: true, LockedBy: by, LockedAt: at}
}

// CheckUnlocked returns a Conflict error if the object is locked. what names the object.
func (l Lock) CheckUnlocked(what string) error {
	switch {
	case !l.Locked:
		return nil
	case l.LockedBy == "":
		return Errorf(Conflict, "%s is locked: unlock it first", what)
	}

	return Errorf(Conflict, "%s is locked by %s since %s UTC: unlock it first", what,
		l.LockedBy, l.LockedAt.UTC().Format(time.DateTime))
}
