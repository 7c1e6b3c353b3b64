// Package resolve finds the effective value of a setting, and decides who may see it and which hosts may receive it.
//
// An owner is any object that has settings, and a Chain lists the owners from which something inherits. The package
// evaluates no templates. See DESIGN.md.
package resolve
