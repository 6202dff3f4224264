// Stores, finds and counts records with the types that openapi-typescript generates, unedited.

import createClient from 'openapi-fetch';

import type { paths } from './schema.js';

/** Returns the keys of the records that match a filter, and their number. */
export async function runJob(baseUrl: string, collection: string): Promise<[string[], number]> {
  const client = createClient<paths>({ baseUrl });
  const params = { path: { collection } };
  for (const [key, cents] of Object.entries({ small: 5, large: 500 })) {
    const { error } = await client.POST('/v1/collections/{collection}/records', {
      params,
      body: { key, document: { cents, customer: { name: 'Ada' } } },
    });
    if (error) throw new Error(JSON.stringify(error));
  }
  const body = { filter: { cents: { $gte: 100 } }, since: '1h' };
  const found = await client.POST('/v1/collections/{collection}/find', { params, body });
  const counted = await client.POST('/v1/collections/{collection}/count', { params, body });
  if (!found.data || !counted.data) throw new Error(JSON.stringify(found.error ?? counted.error));
  return [found.data.records.map((record) => record.key), counted.data.count];
}
