// Conflicts are rare, so forms load their view when they meet one.
export { Conflict as default } from "../parts/conflict.js";
