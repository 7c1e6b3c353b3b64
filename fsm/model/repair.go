package model

import (
	"strconv"
	"strings"
	"time"
)

// RepairKind says why a host doesn't have its desired state, by naming the remedy.
type RepairKind string

// The kinds of repair.
const (
	RepairRetry    RepairKind = "retry"    // a change has failed
	RepairContinue RepairKind = "continue" // a stopped rollout has not reached the host
	RepairWithdraw RepairKind = "withdraw" // the host has a canceled revision
	RepairRestore  RepairKind = "restore"  // a resource has drifted
)

// PlanRepair is something that an apply or a promotion does on a host although no edit asks for it.
type PlanRepair struct {
	Host   string     `json:"host"` // ENVIRONMENT/HOST
	Kind   RepairKind `json:"kind"`
	Reason string     `json:"reason"` // what is wrong on the host
}

// Repair is the part of a RolloutRow that only a rollout of repairs has.
type Repair struct {
	Track TrackID `json:"track,omitempty"` // the environment, if a promotion has started it
	Work  string  `json:"work"`            // digest of a JSON object with the work for each host, by ID
}

// PlanTimeSuffix returns the end of the ID of a plan that repairs the trouble up to a time. It is "" for a plan without
// repairs, whose time is not after 1970.
func PlanTimeSuffix(until time.Time) string {
	if until.Unix() <= 0 {
		return ""
	}

	return "-" + strconv.FormatInt(until.UnixNano(), 36)
}

// PlanTime returns the time in the ID of a plan, or the start of 1970 if it has none.
func PlanTime(id string) time.Time {
	_, suffix, _ := strings.Cut(id, "-")
	nanoseconds, _ := strconv.ParseInt(suffix, 36, 64) // an ID with a bad time matches no plan
	return time.Unix(0, nanoseconds)
}
