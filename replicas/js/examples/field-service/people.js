// The users of the example, with the claims of their tokens. A real application has them at its identity provider.

/**
 * @typedef {object} Person
 * @property {string} sub
 * @property {string} name
 * @property {string} company
 * @property {"technician" | "dispatcher"} role
 * @property {string[]} [teams]
 * @property {string} [dispatches] The company whose orders this person manages. Technicians lack this claim.
 */

/** @type {Person[]} */
export const PEOPLE = [
  { sub: "ann", name: "Ann", company: "harbour", role: "technician", teams: ["north"] },
  { sub: "bo", name: "Bo", company: "harbour", role: "technician", teams: ["north"] },
  { sub: "cy", name: "Cy", company: "harbour", role: "technician", teams: ["south"] },
  { sub: "dee", name: "Dee", company: "harbour", role: "dispatcher", dispatches: "harbour" },
  { sub: "eli", name: "Eli", company: "summit", role: "technician", teams: ["north"] },
  { sub: "fay", name: "Fay", company: "summit", role: "dispatcher", dispatches: "summit" },
];
