// Reads the files that people write, and keeps secrets out of errors about them.
import { readFileSync } from 'node:fs';
import { basename } from 'node:path';

/** Returns the text for an error message, unless it may be a token, a key or a URL with a password. */
export function hideSecret(text: string): string {
  const isRandom = (word: string): boolean => (word.match(/\d(?=[a-zA-Z])|[a-z](?=[\dA-Z])|[A-Z](?=[\da-z])/g) ?? []).length >= 3;
  return /@|-----BEGIN/.test(text) || text.match(/[\w+/-]{16,}/g)?.some(isRandom) ? '(hidden)' : text;
}

export class UnreadableFile extends TypeError {
  constructor(source: string, path: string, readonly code: string) {
    // The user may have given the file's contents. For that reason, there is no `cause` either.
    const name = /^[/.]/.test(path) ? basename(path) : path;
    const hint = path.startsWith('~') ? "; '~' is not expanded, so write the full path" : '';
    super(`cannot read '${hideSecret(name) === name ? path : hideSecret(name)}' from ${source}: ${code}${hint}`);
  }
}

/** Accepts UTF-8, and UTF-16 with a byte order mark. The result has LF line endings and no mark. */
export function readText(source: string, path: string): string {
  let bytes;
  try {
    bytes = readFileSync(path);
  } catch (error) {
    throw new UnreadableFile(source, path, String((error as NodeJS.ErrnoException).code));
  }
  const encoding = { fffe: 'utf-16le', feff: 'utf-16be' }[bytes.toString('hex', 0, 2)];
  const text = new TextDecoder(encoding).decode(bytes);
  if (text.includes('\0')) throw new TypeError(`'${path}' from ${source} is not a text file; save it as UTF-8`);
  return text.replace(/\r\n?/g, '\n');
}
