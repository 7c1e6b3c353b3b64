package delivery

import (
	"errors"
	"maps"
	"slices"
	"strings"

	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// Writes only validate and store rows. Delivery is a separate step, which looks at the rows that have changed since it
// last ran in the transaction. It records the versioned ones as a revision, and plans the hosts whose views have moved.
// BeginRollout runs that step with a request's waves. For any other transaction, the store runs it before the commit,
// so no write can be forgotten.

// Trigger controls which changes a write queues on hosts (contract section 1.3).
type Trigger struct {
	Handlers bool // write the files that change, and run the handlers of applications
	Force    bool // apply everything, even without a difference
	Purge    bool // an uninstall also removes what was there before the application
}

// NoteSettings records the options with which a request writes some keys of an owner.
func NoteSettings(tx *state.Tx, owner model.Owner, keys []string, t Trigger) {
	options := model.WriteOptions{Unsent: !t.Handlers}
	if t.Force && t.Handlers {
		options.ForcedKeys = []model.OwnerKeys{{Owner: owner, Keys: keys}}
	}

	NoteOptions(tx, owner.OrgID, options)
}

// NoteOptions records options of a request that no row shows.
func NoteOptions(tx *state.Tx, orgID string, options model.WriteOptions) {
	tx.Note(deliveryNote{orgID: orgID, options: &options})
}

// NoteRename must be called after a write that changes the template variable _host for the hosts at or below
// an owner, such as a rename. The affected files are marked as not applied, and nothing is sent.
func NoteRename(tx *state.Tx, owner model.Owner) {
	tx.Note(deliveryNote{orgID: owner.OrgID, renamed: owner})
}

// deliveryNote passes something from a write to the delivery step. Exactly one field besides orgID is set.
type deliveryNote struct {
	orgID      string
	options    *model.WriteOptions
	renamed    model.Owner
	edit       *trackEdit
	delivered  state.Reader // the transaction's state when everything in it had been delivered
	incomplete state.Reader // the transaction's state when MarkIncomplete was called
}

// MarkIncomplete records that the undelivered writes send nothing to hosts, unless the transaction writes more.
func MarkIncomplete(tx *state.Tx, orgID string) {
	tx.Note(deliveryNote{orgID: orgID, incomplete: tx.Snapshot()})
}

// markDelivered records that no host has to be planned for the rows that the transaction has written so far.
func markDelivered(tx *state.Tx) { tx.Note(deliveryNote{delivered: tx.Snapshot()}) }

// write is what a transaction has written in one organization since its last delivery.
type write struct {
	orgID   string
	earlier state.Reader // the state before the write
	names   []state.RowName
	options *model.WriteOptions // nil if the request has noted none
	renamed []model.Owner
	edit    *trackEdit // nil unless it changes the rows of a track

	// The method route sets the remaining fields.
	model.Route
	routed       *revision.Diff
	detached     []state.RowName // rows of the direct rollouts that have moved into their track
	switched     []string        // IDs of the hosts that have moved to another track
	switchedRows []state.RowName // rows that may differ between their old and new tracks
}

// pendingWrites returns the undelivered writes of a transaction, by organization.
func pendingWrites(tx *state.Tx) map[string]*write {
	earlier := state.Reader(tx.Before())
	notes := state.Notes[deliveryNote](tx)
	for i, note := range slices.Backward(notes) {
		if note.delivered != nil {
			earlier = note.delivered
			notes = notes[i+1:]
			break
		}
	}

	writes := map[string]*write{}
	writeIn := func(orgID string) *write {
		if writes[orgID] == nil {
			writes[orgID] = &write{orgID: orgID, earlier: earlier}
		}

		return writes[orgID]
	}

	for _, name := range state.WrittenSince(tx, earlier, revision.IsInput) {
		w := writeIn(organizationOf(name, tx.Untracked(), earlier))
		w.names = append(w.names, name)
	}

	for _, note := range notes {
		switch {
		case note.incomplete == nil:
			writeIn(note.orgID).addNote(note)
		case len(state.WrittenSince(tx, note.incomplete, revision.IsInput)) == 0:
			writeIn(note.orgID).addNote(deliveryNote{options: &model.WriteOptions{Unsent: true}})
		}
	}

	return writes
}

// HasUndelivered reports whether the transaction has written anything that Deliver has yet to see.
func HasUndelivered(tx *state.Tx) bool { return len(pendingWrites(tx)) > 0 }

func (w *write) addNote(note deliveryNote) {
	switch {
	case note.edit != nil:
		edit := *note.edit
		if w.edit != nil {
			edit.names = slices.Concat(w.edit.names, edit.names)
		}

		w.edit = &edit
	case note.options == nil:
		w.renamed = append(w.renamed, note.renamed)
	case w.options == nil:
		w.options = new(*note.options)
	default:
		w.options.Add(*note.options)
	}
}

func (w *write) writeOptions() model.WriteOptions {
	if w.options == nil {
		return model.WriteOptions{}
	}

	return *w.options
}

// organizationOf returns the organization of a row that one of the states has. The row must be in a table for which
// revision.IsInput is true.
func organizationOf(name state.RowName, states ...state.Reader) string {
	for _, r := range states {
		row, _ := state.GetRow(r, name.Table, name.Key)
		switch row := row.(type) {
		case nil:
		case *model.SettingRow:
			return row.Owner.OrgID
		case *model.MembershipRow:
			return row.OrgID
		case *model.MachineRow:
			return row.OrgID

		default:
			return lookup.OwnerOf(row).OrgID
		}
	}

	return ""
}

// Deliver records and plans everything that the transaction has written since its last delivery, without waves. A
// revision that overlaps an open rollout still joins it. The store calls Deliver before every commit. Call it yourself
// only to see the resulting changes earlier.
func Deliver(tx *state.Tx) error {
	writes := pendingWrites(tx)
	if len(writes) == 0 {
		return nil
	}

	markDelivered(tx)
	for _, orgID := range slices.Sorted(maps.Keys(writes)) {
		if err := deliverWithoutWaves(tx, writes[orgID]); err != nil {
			return err
		}
	}

	return nil
}

func deliverWithoutWaves(tx *state.Tx, w *write) error {
	if org, ok := state.Get[model.OrganizationRow](tx.Untracked(), w.orgID); !ok || org.BeingDeleted() {
		return nil
	}

	diff, err := w.route(tx)
	if err != nil {
		return err
	}

	if diff.IsEmpty() {
		return w.plan(tx)
	}

	if len(revision.Overlapping(tx, w.Track, diff)) > 0 {
		_, err := w.beginRollout(tx, NewRollout(tx, w.orgID), model.Waves{})
		return err
	}

	if _, err := w.record(tx, diff, diff.Title(tx.Untracked())); err != nil {
		return err
	}

	noteReach(tx, w.Track, diff, nil)
	return w.plan(tx)
}

// takeWrite returns the transaction's undelivered write in an organization, which the caller must then deliver.
func takeWrite(tx *state.Tx, orgID string) *write {
	w := pendingWrites(tx)[orgID]
	if w == nil {
		return &write{orgID: orgID, earlier: tx.Snapshot()}
	}

	markDelivered(tx)
	return w
}

// diff returns the versioned part of the write. It is empty while the organization is being created, because its
// history starts afterward.
func (w *write) diff(tx *state.Tx) revision.Diff {
	r := tx.Untracked()
	if _, ok := state.Get[model.OrganizationRow](tx.Before(), w.orgID); !ok {
		return revision.DiffOf(w.earlier, r, w.orgID, nil)
	}

	if w.edit == nil {
		return revision.DiffOf(w.earlier, r, w.orgID, w.names)
	}

	return revision.DiffOf(revision.Head(w.earlier, w.edit.track), revision.Head(r, w.edit.track), w.orgID, w.allNames())
}

// allNames returns the names of the rows that the write may have changed, in the latest state or in a track.
func (w *write) allNames() []state.RowName {
	if w.edit == nil {
		return w.names
	}

	return slices.Concat(w.names, w.edit.names)
}

// DescribeRevision records where the revision that the transaction makes comes from.
func DescribeRevision(tx *state.Tx, source model.RevisionSource) { tx.Note(source) }

// record stores a diff as the next revision.
func (w *write) record(tx *state.Tx, diff revision.Diff, title string) (*model.RevisionRow, error) {
	exemptIfDeleting(tx, diff)
	row := revision.New(tx, diff.OrgID)
	row.Title = title
	for _, source := range state.Notes[model.RevisionSource](tx) {
		row.Source = source
	}

	for _, authors := range state.Notes[revision.Authors](tx) {
		row.People = authors
	}

	w.describeRoute(tx, row)
	row.Withdraws = len(state.Notes[Withdrawn](tx)) > 0
	return row, revision.Record(tx, row, diff)
}

// plan queues the changes for the hosts whose views the write has moved. It returns a Conflict error if the write would
// give a host two roles that disagree.
func (w *write) plan(tx *state.Tx) error {
	if err := checkRoleConflicts(tx, w); err != nil {
		return err
	}

	return w.planRows(tx, w.allNames(), w.writeOptions())
}

func (w *write) planRows(tx *state.Tx, names []state.RowName, options model.WriteOptions) error {
	isByMachine := len(names) > 0 && !slices.ContainsFunc(names, func(name state.RowName) bool {
		return name.Table != (*model.MachineRow)(nil).Table()
	})

	moves := movesSince(tx, w.earlier, w.orgID, slices.Concat(names, w.detached))
	if err := w.planSwitched(tx); err != nil {
		return err
	}

	for _, m := range moves {
		m.except = w.switched
		m.delta.WriteOptions = w.OptionsFor(m.track, options)
		m.delta.ByMachine = isByMachine
		if err := planMove(tx, m); err != nil {
			return err
		}

		if err := w.planRenames(tx, m); err != nil {
			return err
		}
	}

	return nil
}

// planRenames marks the files that read a name which the write has changed as not applied, on the hosts of a move.
func (w *write) planRenames(tx *state.Tx, m *move) error {
	renames := &move{orgID: w.orgID, rows: m.rows, ahead: m.ahead, perTrack: m.perTrack, track: m.track}
	renames.delta.Unsent = true
	for _, owner := range w.renamed {
		renames.delta.AddKeys(owner, plan.HostVariable)
	}

	return planMove(tx, renames)
}

// Limits up to which a move is planned in its own transaction. A larger move creates a deferred plan.
const (
	maxDirect      = 64       // hosts, or applications on hosts, that may change
	maxDirectBytes = 96 << 10 // bytes of changes and contents
)

// deferChanges is the note that DeferChanges leaves.
type deferChanges struct{}

// DeferChanges makes the transaction create deferred plans, no matter how few hosts it affects. Use it to retry a write
// that did not fit a commit together with its rollout.
func DeferChanges(tx *state.Tx) { tx.Note(deferChanges{}) }

func isDeferring(tx *state.Tx) bool { return len(state.Notes[deferChanges](tx)) > 0 }

// errTooManyBytes aborts planning a move directly.
var errTooManyBytes = errors.New("the changes are too large for one commit")

// planMove queues the changes that follow from a move, or stores a deferred plan if they would not fit the commit.
func planMove(tx *state.Tx, m *move) error {
	if m.delta.IsEmpty() && len(m.delta.ForcedKeys)+len(m.delta.ForcedApps) == 0 {
		return nil
	}

	hosts, isSmall := directHosts(tx, m)
	if !isSmall || (len(hosts) > 0 && isDeferring(tx)) {
		return deferPlan(tx, m)
	}

	if len(hosts) == 0 {
		return nil
	}

	err := tx.Atomic(func() error { return planHosts(tx, m, hosts) })
	if errors.Is(err, errTooManyBytes) {
		return deferPlan(tx, m)
	}

	return err
}

func planHosts(tx *state.Tx, m *move, hosts []string) error {
	size := 0
	for _, id := range hosts {
		// Deferring a single host would not make its commit any smaller.
		p := hostPlanner{tx: tx, hostID: id}
		if len(hosts) > 1 {
			p.maxBytes = max(maxDirectBytes-size, 1)
		}

		if err := p.plan(m); err != nil {
			return err
		}

		size += p.bytes
	}

	return nil
}

// directHosts returns the hosts to plan for a move, or false if there may be too many for one commit.
func directHosts(tx *state.Tx, m *move) ([]string, bool) {
	scope := m.scopeIn(tx)
	m.delta.Readers = scope.Readers()
	if scope.Size() > maxDirect {
		return nil, false
	}

	hosts := scope.Hosts()
	if m.delta.Roles {
		all := state.Keys[model.HostRow](tx, model.HostsOfOrganization(m.orgID))
		if len(all) > maxDirect {
			return nil, false
		}

		hosts = all
	}

	// Creating many hosts must not count as a large move, so omit the ones that have no machine and nothing to derive.
	hosts = slices.DeleteFunc(hosts, func(id string) bool {
		return !m.appliesTo(tx, id) || (!HasMachine(tx, id) && !isOutdated(tx, m, id))
	})
	return hosts, len(hosts) <= maxDirect
}

// HasMachine reports whether a host has a machine that can receive changes. Any other host needs none, because its
// whole desired state is installed when its agent enrolls.
func HasMachine(r state.Reader, hostID string) bool {
	machine, ok := state.Get[model.MachineRow](r, hostID)
	return ok && !machine.Provisioning
}

// move is one step of the views of an organization's hosts.
type move struct {
	orgID string
	delta model.Delta
	rows  *state.RowSet // the changed rows, as the released state had them
	// ahead has the rows that take precedence over rows for the hosts that were ahead with a rollout, by its ID.
	ahead map[string]*state.RowSet

	// See model.DeferredPlan.
	released string
	except   []string
	perTrack bool
	track    model.TrackID

	isDerived bool                // it follows from the other moves of one host
	from      *model.DeferredPlan // nil unless the move was stored
	scope     *plan.Scope         // created on first use
}

// movesSince returns the moves from the state earlier to the transaction's current state, which differ in the named
// rows. There is one for each track.
func movesSince(tx *state.Tx, earlier state.Reader, orgID string, names []state.RowName) (moves []*move) {
	tracks := revision.TrackIDs(tx, orgID)
	for _, track := range tracks {
		m := moveSince(tx, earlier, orgID, track, names)
		m.perTrack = len(tracks) > 1
		moves = append(moves, m)
	}

	return moves
}

func moveSince(tx *state.Tx, earlier state.Reader, orgID string, track model.TrackID, names []state.RowName) *move {
	m := &move{orgID: orgID, track: track, rows: &state.RowSet{}}
	if len(names) == 0 {
		return m
	}

	r := state.Reader(tx)
	before := revision.At(earlier, orgID, track)
	m.delta = revision.DeltaOf(before, revision.At(r, orgID, track), orgID, names)
	m.rows.Capture(before, names...)
	for _, u := range revision.ListUnreleased(earlier, orgID) {
		rows := state.MustRowSet(r, orgID, u.After)
		if !revision.AppliesTo(u, track) || !slices.ContainsFunc(names, rows.Has) {
			continue
		}

		before := revision.At(earlier, orgID, track, u.Rollout)
		m.delta.Add(revision.DeltaOf(before, revision.At(r, orgID, track, u.Rollout), orgID, names))
		if m.ahead == nil {
			m.ahead = map[string]*state.RowSet{}
		}

		m.ahead[u.Rollout] = &state.RowSet{}
		m.ahead[u.Rollout].Capture(before, slices.DeleteFunc(slices.Clone(names), func(name state.RowName) bool {
			return !rows.Has(name)
		})...)
	}

	return m
}

// scopeIn returns the scope of the move in a transaction.
func (m *move) scopeIn(tx *state.Tx) *plan.Scope {
	if m.scope == nil {
		m.scope = plan.NewScope(tx, m.orgID, &m.delta, m.allRows()...)
	}

	return m.scope
}

func (m *move) allRows() []*state.RowSet {
	return slices.AppendSeq([]*state.RowSet{m.rows}, maps.Values(m.ahead))
}

// appliesTo reports whether a host belongs to the move's track, and was not planned separately.
func (m *move) appliesTo(r state.Reader, hostID string) bool {
	return !slices.Contains(m.except, hostID) && (!m.perTrack || revision.TrackOfHost(r, hostID) == m.track)
}

// rowsFor returns the rows that a host had before the move, in order of precedence. It returns nil if the move does not
// apply to the host.
func (m *move) rowsFor(r state.Reader, hostID string) (rows []*state.RowSet) {
	if !m.appliesTo(r, hostID) {
		return nil
	}

	if len(m.ahead) == 0 && m.released == "" {
		return []*state.RowSet{m.rows}
	}

	for _, id := range revision.PositionOf(r, hostID) {
		if id == m.released {
			return nil
		}

		if m.ahead[id] != nil {
			rows = append(rows, m.ahead[id])
		}
	}

	return append(rows, m.rows)
}

// describe says what a move does, without naming values.
func (m *move) describe(r state.Reader) string {
	const maxKeys = 10
	var keys []string
	for _, written := range m.delta.Settings {
		keys = model.Union(keys, written.Keys)
	}

	changed := strings.Join(keys[:min(len(keys), maxKeys)], ", ") + " changed"
	switch apps := slices.Concat(m.delta.AppIDs, m.delta.ForcedApps); {
	case m.delta.Unsent && len(keys) == 0 && len(apps) > 0:
		return "Save application " + lookup.ApplicationName(r, apps[0])
	case m.delta.Unsent:
		return "Find what is not applied: " + changed
	case m.delta.Roles:
		return "Apply roles"
	case len(apps) > 0:
		return "Apply application " + lookup.ApplicationName(r, apps[0])
	case len(keys) == 0:
		return "Apply installations"
	}

	return "Run handlers: " + changed
}
