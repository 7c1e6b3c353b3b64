package state

// Admission is called before something expensive is computed for an organization, such as a file from its template. It
// waits until the computation may begin, or returns an error. It may be called many times.
type Admission func(orgID string) error

// admissionError is the panic value for a computation that was not admitted. Attempt and Try turn it into its error.
type admissionError struct{ err error }

func (r admissionError) Error() string { return r.err.Error() }
func (r admissionError) Unwrap() error { return r.err }

// WithAdmission returns a copy of the view for which Admit consults a.
func (v *View) WithAdmission(a Admission) *View {
	c := *v
	c.admission = a
	return &c
}

// SetAdmission sets the Admission that Admit consults for this transaction.
func (tx *Tx) SetAdmission(a Admission) { tx.base = tx.base.WithAdmission(a) }

// Admit waits until the organization may start an expensive computation on r. If the reader's Admission refuses, Admit
// panics, and Unreadable converts the panic back into the Admission's error. Every reader that the API creates has an
// Admission. The leader's duties have none, so they never wait.
func Admit(r Reader, orgID string) {
	a := r.admitted()
	if a == nil {
		return
	}

	if err := a(orgID); err != nil {
		panic(admissionError{err})
	}
}

func (v *View) admitted() Admission { return v.admission }

func (r *txReader) admitted() Admission { return r.tx.base.admission }
