// The photos of an order. The order has only their names, so it reaches other devices before its photos do.

import { attach, type MergePatch, type SkerryError } from "@skerry/edge";
import { useAttachment } from "@skerry/edge/react";
import { useRef } from "react";
import { orders, type Order } from "./device";
import { Form } from "./Form";

interface Props {
  id: string;
  photos: Order["photos"];
  save: (patch: MergePatch<Order>) => Promise<unknown>;
}

export function Photos({ id, photos = {}, save }: Props) {
  const input = useRef<HTMLInputElement>(null);

  async function add() {
    const file = input.current?.files?.[0];
    if (!file) return;
    const name = await attach(orders, id, file);
    await save({ photos: { [crypto.randomUUID()]: name } });
  }

  /** The input still has a refused photo, and would not report the same file again. */
  function choose() {
    input.current?.form?.reset();
    input.current?.click();
  }

  return (
    <Form run={add}>
      <div className="photos">
        {Object.entries(photos).map(([key, name]) => <Photo key={key} id={id} name={name} />)}
      </div>
      <input ref={input} type="file" accept="image/*" capture="environment" hidden onChange={({ target }) => target.form?.requestSubmit()} />
      <button type="button" onClick={choose}>Take photo</button>
    </Form>
  );
}

function Photo({ id, name }: { id: string; name: string }) {
  const { url, error } = useAttachment(orders, id, name);
  return url ? <img src={url} alt="Photo of the work" /> : <small title={error?.message}>{placeholder(error)}</small>;
}

function placeholder(error: SkerryError | undefined): string {
  if (!error) return "Loading photo";
  if (error.reason === "attachment-pending") return "Photo not sent yet";
  return error.type === "unavailable" ? "Photo needs a connection" : "Photo cannot be read";
}
