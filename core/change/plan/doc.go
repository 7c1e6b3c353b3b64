// Package plan computes the tasks that bring a machine to its desired state.
//
// To do so it expands applications and renders templates. It writes nothing but manifests and targets, so the same
// functions plan a real change and show a dry run.
//
// A context is one application, platform or distribution as attached to one host. An owner is any object that has
// settings. A draft is a change that is not queued yet. To release a resource is to stop managing it, which makes the
// agent remove it or restore what it found. See DESIGN.md.
package plan
