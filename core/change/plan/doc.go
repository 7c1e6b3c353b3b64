// Package plan computes the tasks that bring a machine to its desired state.
//
// To do so it resolves settings, expands applications and renders templates. It only reads, through a state.Reader, so
// the same functions plan a real change, show a dry run and explain a value.
//
// A context is one application, platform or distribution as attached to one host. An owner is any object that has
// settings. A draft is a change that is not queued yet. To release a resource is to stop managing it, which makes the
// agent remove it or restore what it found. See DESIGN.md.
package plan
