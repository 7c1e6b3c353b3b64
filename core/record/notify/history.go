package notify

import (
	"bytes"
	"encoding/json"
	"slices"
	"strings"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// Limits of history records, in bytes.
const (
	maxHistoryText = 500
	// maxRecordPackages leaves room in a log record for the other fields, even if JSON escapes all their characters.
	maxRecordPackages = 6 << 10
	// maxPackages is for all records of one event. They share a commit with the row of a change.
	maxPackages = 96 << 10
)

// maxCauses limits the rollouts and requests that one record names.
const maxCauses = 10

// AddHistory appends a record to the history of the host rec.HostID, and fills in the host's names and environment. A
// long list of packages is split into several records with the same time. AddHistory causes no conflicts, and does
// nothing if the host was deleted.
func AddHistory(tx *state.Tx, rec model.HistoryRecord) error {
	r := tx.Untracked()
	host, ok := state.Get[model.HostRow](r, rec.HostID)
	if !ok {
		return nil
	}

	rec.Host = host.Name
	rec.EnvID = host.EnvID()
	if env, ok := state.Get[model.EnvironmentRow](r, rec.EnvID); ok {
		rec.Environment = env.Name
	}

	rec.Message = model.CutText(rec.Message, maxHistoryText)
	rec.Step = model.CutText(rec.Step, maxHistoryText/2)
	rec.Error = model.CutText(rec.Error, maxHistoryText/2)
	rec.Rollouts = rec.Rollouts[:min(len(rec.Rollouts), maxCauses)]
	rec.Requests = rec.Requests[:min(len(rec.Requests), maxCauses)]

	parts, omitted := splitPackages(rec.Packages)
	for i, part := range parts {
		rec.Packages = part
		if i == len(parts)-1 {
			rec.Omitted = omitted
		}

		if err := state.AppendLog(tx, historyLog(host, rec.Kind), model.ToJSON(rec)); err != nil {
			return err
		}
	}

	return nil
}

// historyLog returns the log for a kind of record.
func historyLog(host *model.HostRow, kind model.HistoryKind) string {
	switch kind {
	case model.HistoryUpgrades:
		return model.PatchLogOf(host.OrgID)
	case model.HistoryMissing, model.HistoryRetired:
		return model.MissingUpdatesLogOf(host.OrgID)
	case model.HistoryDeleted:
		return model.DeletedHostLogOf(host.OrgID)
	}

	return model.HostLogOf(host.OrgID, host.ID)
}

// splitPackages divides packages into at least one part, each of which fits in a record. It also returns how many
// packages it omitted because they exceed maxPackages.
func splitPackages(packages []model.PackageChange) (parts [][]model.PackageChange, omitted int) {
	parts = [][]model.PackageChange{nil}
	partSize := 0
	total := 0
	for _, p := range packages {
		size := len(model.ToJSON(p)) + len(",")
		if size > maxRecordPackages || total+size > maxPackages {
			omitted++
			continue
		}

		if partSize+size > maxRecordPackages {
			parts = append(parts, nil)
			partSize = 0
		}

		parts[len(parts)-1] = append(parts[len(parts)-1], p)
		partSize += size
		total += size
	}

	return parts, omitted
}

// AddCause adds a rollout and the request that started it to the causes of a record.
func AddCause(rec *model.HistoryRecord, rollout *model.RolloutRow) {
	rec.Rollouts = append(rec.Rollouts, rollout.ID)
	if request := rollout.Cause.Request; request != "" && !slices.Contains(rec.Requests, request) {
		rec.Requests = append(rec.Requests, request)
	}
}

// ReadHistory calls each with the records of a history log that are in a range, newest first, until each returns false.
// It decodes only the records whose host is wanted.
func ReadHistory(
	r state.Reader, log string, rng state.LogRange, isWanted func(hostID string) bool,
	each func(*model.HistoryRecord) bool,
) {
	state.ReadLogBack(r, log, rng, func(l state.LogRecord) bool {
		if !isWanted(historyAuthor(l.Data).Name) {
			return true
		}

		rec := model.HistoryRecord{Time: l.Time}
		return json.Unmarshal(l.Data, &rec) != nil || each(&rec)
	})
}

// ReadHostHistory is like ReadHistory for the timeline of one host.
func ReadHostHistory(r state.Reader, host *model.HostRow, rng state.LogRange, each func(*model.HistoryRecord) bool) {
	ReadHistory(r, model.HostLogOf(host.OrgID, host.ID), rng, func(id string) bool { return id == host.ID }, each)
}

// AnyHost is the argument of ReadHistory that selects all hosts.
func AnyHost(string) bool { return true }

// historyAuthor returns the kind and the host ID of a history record. A full log is divided fairly between kinds and
// then between hosts, so a machine that keeps drifting can't push out its own commands, or the records of another host.
func historyAuthor(record []byte) state.Author {
	rest := bytes.TrimPrefix(record, []byte(`{"host":"`))
	hostID, rest, _ := bytes.Cut(rest, []byte(`","kind":"`))
	kind, _, _ := bytes.Cut(rest, []byte(`"`))
	return state.Author{Kind: string(kind), Name: string(hostID)}
}

// historyBytes returns a history log's part of the size that all of an organization's history may have.
func historyBytes(log string, total int) int {
	const parts = 2 * model.HistoryShards
	switch {
	case strings.HasSuffix(log, "/patches"):
		return total / parts * 5
	case strings.HasSuffix(log, "/updates"):
		return total / parts * 2
	}

	return total / parts
}
