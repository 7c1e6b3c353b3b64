package state

import "context"

// Admission is called before something expensive is computed for an organization, such as a file from its template. It
// waits until the computation may begin, or returns an error. The context ends when nobody wants the result any
// more. It may be called many times.
type Admission func(orgID string) (context.Context, error)

// admissionError is the panic value for a computation that was not admitted, or that was abandoned. Attempt and Try
// turn it into its error.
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

// Admit waits until the organization may start an expensive computation on r, and returns the context of the request or
// background task that r belongs to. If the reader's Admission refuses, Admit panics, and Unreadable converts the panic
// back into the Admission's error. Every reader that the API creates has an Admission. The leader's duties never wait.
//
// A long computation should call Admit again between its steps, because the Admission may want its CPU slot back.
// Admit also abandons the computation if the context has ended.
func Admit(r Reader, orgID string) context.Context {
	a := r.admitted()
	if a == nil {
		return context.Background()
	}

	ctx, err := a(orgID)
	if err != nil {
		panic(admissionError{err})
	}

	StopIfDone(ctx)
	return ctx
}

// StopIfDone abandons the current transaction or read if ctx, which must come from Admit, has ended. It panics as Admit
// does, with the context's error.
func StopIfDone(ctx context.Context) {
	if err := ctx.Err(); err != nil {
		panic(admissionError{err})
	}
}

func (v *View) admitted() Admission { return v.admission }

func (r *txReader) admitted() Admission { return r.tx.base.admission }
