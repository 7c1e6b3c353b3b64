package model

import "time"

// BackupRow is the result of the leader's backups to S3. A new leader continues the schedule from it.
type BackupRow struct {
	URL    string    `json:"url"`              // bucket and prefix that the other fields describe
	Object string    `json:"object,omitempty"` // name of the last backup that succeeded
	Time   time.Time `json:"time,omitzero"`    // time of that backup
	Bytes  uint64    `json:"bytes,omitempty"`  // its size
	Tried  time.Time `json:"tried,omitzero"`   // when the last attempt ended
	Failed bool      `json:"failed,omitempty"` // the last attempt stored no backup
	Error  string    `json:"error,omitempty"`  // error from the last attempt, or from pruning after it
}

// BackupKey is the key of the BackupRow.
const BackupKey = "s3"

// Table names the table.
func (*BackupRow) Table() string { return "backup" }

// Key returns BackupKey.
func (*BackupRow) Key() string { return BackupKey }

// Ranges returns none.
func (*BackupRow) Ranges() []string { return nil }

// Parent returns none.
func (*BackupRow) Parent() (table, key string) { return "", "" }
