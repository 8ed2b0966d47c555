import type { AttachmentStatus, Collection, Edge, Live, TransferOptions } from "./types.js";
type FileData = Blob | Uint8Array | ArrayBuffer;
export declare function attach<T>(collection: Collection<T>, key: string, data: FileData, options?: TransferOptions): Promise<string>;
export declare function attachment<T>(collection: Collection<T>, key: string, name: string, options?: TransferOptions & {
    type?: string;
}): Promise<Blob>;
export declare function watchAttachments(edge: Edge): Live<AttachmentStatus>;
export {};
