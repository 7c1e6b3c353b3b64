package state

// Admission is called before something expensive is computed for an organization, such as a file from its template. It
// waits until the computation may begin, or returns an error. It may be called many times.
type Admission func(orgID string) error

// refused is the panic value for a computation that was not admitted. Attempt and Try turn it into its error.
type refused struct{ err error }

func (r refused) Error() string { return r.err.Error() }
func (r refused) Unwrap() error { return r.err }

// WithAdmission returns a copy of the view for computations that need an admission.
func (v *View) WithAdmission(a Admission) *View {
	c := *v
	c.admission = a
	return &c
}

// SetAdmission sets what the computations of the transaction need to begin.
func (tx *Tx) SetAdmission(a Admission) { tx.base = tx.base.WithAdmission(a) }

// Admit waits for the admission of something expensive that is computed from r. It panics if that is refused:
// Unreadable returns the error of the admission then, like that of a row that cannot be read. The leader's duties read
// without an admission, and do not wait; each reader that the API hands out has one.
func Admit(r Reader, orgID string) {
	a := r.admitted()
	if a == nil {
		return
	}

	if err := a(orgID); err != nil {
		panic(refused{err})
	}
}

func (v *View) admitted() Admission { return v.admission }

func (r *txReader) admitted() Admission { return r.tx.base.admission }
