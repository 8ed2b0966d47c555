// The orders with their controls, and the form for a new one.
// Technicians see the controls of the office too. A real application would hide them, but must not rely on that.

import type { MergePatch } from "@skerry/edge";
import { useState } from "react";
import { PEOPLE } from "../people.js";
import { orders, user, type Order } from "./device";
import { Form } from "./Form";
import { Photos } from "./Photos";
import { Readings } from "./Readings";
import { counted, money, ownerOf } from "./words";
import { takePart, type ShownOrder, type Work } from "./work";

const NEXT_STEPS = {
  open: { label: "Start", status: "started" },
  started: { label: "Close", status: "closed" },
  closed: { label: "Reopen", status: "open" },
  cancelled: { label: "Reopen", status: "open" },
} as const;

const technicians = PEOPLE.filter(({ company, role }) => company === user.company && role === "technician");
const teams = [...new Set(technicians.flatMap(({ teams = [] }) => teams))];
const cents = (euros: string) => Math.round(Number(euros) * 100);

/** An order can leave the device while its user types. Its card then stays, so that the input is not lost. */
export function OrderList({ listed, van }: { listed: ShownOrder[]; van: Work["stock"] }) {
  const [drafts, setDrafts] = useState<ShownOrder[]>([]);
  const departed = drafts.filter((draft) => !listed.some(({ key }) => key === draft.key));

  function setDraft(shown: ShownOrder, hasInput: boolean) {
    setDrafts((all) => [...all.filter(({ key }) => key !== shown.key), ...(hasInput ? [shown] : [])]);
  }

  return (
    <div id="orders">
      {listed.length === 0 && <section>You have no orders.</section>}
      {[...departed, ...listed].map((shown) => (
        <OrderCard key={shown.key} shown={shown} van={van} hasLeft={departed.includes(shown)} onDraft={setDraft} />
      ))}
    </div>
  );
}

interface CardProps {
  shown: ShownOrder;
  van: Work["stock"];
  hasLeft: boolean;
  onDraft: (shown: ShownOrder, hasInput: boolean) => void;
}

function OrderCard({ shown, van, hasLeft, onDraft }: CardProps) {
  const { key: id, order, etag } = shown;
  const next = NEXT_STEPS[order.status];
  const isOver = next.status === "open";

  /** Without `base`, a save after the order has left would count as the creation of an order. */
  const save = (patch: MergePatch<Order>) => orders.patch(id, patch, { base: etag });

  /** A form announces its reset while it still has its input. */
  function reportDraft(card: HTMLElement, resetForm?: EventTarget) {
    onDraft(shown, Array.from(card.querySelectorAll("input")).some(({ form, value }) => form !== resetForm && value !== ""));
  }

  /** This one write takes the order off one device, and puts it on another. */
  function assign({ to = "" }) {
    const [field = "", value] = to.split("=");
    return save({ assignee: null, team: null, [field]: value });
  }

  function advance({ choice = "" }) {
    // Without assignee and team, no technician's right selects the order.
    if (choice === "file") return save({ filed: new Date().toISOString(), assignee: null, team: null });
    if (choice === "cancel") return save({ status: "cancelled" });
    // A reopened order must not expire.
    return save(isOver ? { status: next.status, filed: null } : { status: next.status });
  }

  return (
    <section
      id={`order-${id}`}
      className={hasLeft ? "warning" : undefined}
      onInput={({ currentTarget }) => reportDraft(currentTarget)}
      onReset={({ currentTarget, target }) => reportDraft(currentTarget, target)}
    >
      <h2>{order.title}</h2>
      {hasLeft && (
        <div className="row">
          <p>This order has left your device. Tell the office what you have entered.</p>
          <button onClick={() => onDraft(shown, false)}>Dismiss</button>
        </div>
      )}
      <Form run={advance}>
        <p>
          {order.status}, {money(order.price)}, {order.filed ? "filed away" : `for ${ownerOf(order)}`}
          <small>Parts: {counted(Object.entries(order.parts).filter(([, count]) => count !== 0)) || "none"}</small>
          {order.customer && <small>Customer: {order.customer}</small>}
          {Object.entries(order.notes).map(([key, note]) => <small key={key}>{note}</small>)}
          <Readings id={id} />
        </p>
        <button className="action">{next.label}</button>
        {!isOver && <button name="choice" value="cancel">Cancel</button>}
        {isOver && !order.filed && <button name="choice" value="file">File away</button>}
      </Form>
      {van.length > 0 && (
        <Form run={({ part = "" }) => takePart(id, part)}>
          {van.map(({ part, count }) => <button key={part} name="part" value={part} disabled={count <= 0}>Use a {part}</button>)}
        </Form>
      )}
      <Photos id={id} photos={order.photos} save={save} />
      <Form run={({ note }) => save({ notes: { [crypto.randomUUID()]: `${user.name}: ${note}` } })}>
        <input name="note" aria-label="Note" placeholder="What did you find?" required />
        <button>Add note</button>
      </Form>
      <Form run={({ price = "" }) => save({ price: cents(price) })}>
        <input name="price" aria-label="Price" placeholder="Price in €" type="number" min="0" step="0.01" required />
        <button>Set price</button>
      </Form>
      <Form run={assign}>
        <select name="to" aria-label="Technician or team">
          {technicians.map(({ sub, name }) => <option key={sub} value={`assignee=${sub}`}>{name}</option>)}
          {teams.map((team) => <option key={team} value={`team=${team}`}>team {team}</option>)}
        </select>
        <button>Assign</button>
      </Form>
    </section>
  );
}

export function NewOrder() {
  /** A refused write shows that its key exists, so the key is random. */
  function create({ title = "", customer = "", price = "" }) {
    const order: Order = { company: user.company, title, customer, price: cents(price), status: "open", parts: {}, notes: {} };
    return orders.put(crypto.randomUUID(), order);
  }

  return (
    <section id="new-order">
      <h2>New order</h2>
      <Form run={create}>
        <input name="title" aria-label="Title" placeholder="What is broken, and where?" required />
        <input name="customer" aria-label="Customer" placeholder="Customer" required />
        <input name="price" aria-label="Price" placeholder="€" type="number" min="0" step="0.01" required />
        <button className="action">Create</button>
      </Form>
    </section>
  );
}
