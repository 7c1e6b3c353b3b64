package state

import (
	"context"
	"sync/atomic"
)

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

// lifetime ties the reads of a view to a context, until it is released.
type lifetime struct {
	ctx        context.Context
	isReleased atomic.Bool
}

// Until returns a copy of the view in which every read of a row or range first calls StopIfDone, so that no loop over
// the state outlives ctx. Call release before you leave the code that recovers from that panic. The copy, and the
// readers that were made from it, then ignore ctx.
func (v *View) Until(ctx context.Context) (_ *View, release func()) {
	c := *v
	c.lifetime = &lifetime{ctx: ctx}
	return &c, func() { c.lifetime.isReleased.Store(true) }
}

// Until is like View.Until for the transaction's reads.
func (tx *Tx) Until(ctx context.Context) (release func()) {
	tx.base, release = tx.base.Until(ctx)
	return release
}

// Detached returns a copy of the view that neither waits for admission nor ends with a request. Use it for work that
// several requests share.
func (v *View) Detached() *View {
	c := *v
	c.admission = nil
	c.lifetime = nil
	return &c
}

func (v *View) stopIfDone() {
	if v.lifetime != nil && !v.lifetime.isReleased.Load() {
		StopIfDone(v.lifetime.ctx)
	}
}

func (v *View) admitted() Admission { return v.admission }

func (r *txReader) admitted() Admission { return r.tx.base.admission }
