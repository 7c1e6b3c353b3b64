package plan

// ApplyRecorded is like Apply, but renders the manifest of an installation instead of the view.
func (t *Transition) ApplyRecorded(in TargetEntry) Draft {
	return t.recordedPlanner(t.load(in.AppID, in.Manifest), false).applyExcept(nil)
}
