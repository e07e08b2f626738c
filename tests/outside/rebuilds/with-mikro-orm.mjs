// with-mikro-orm.mjs create|rebuild|update|drop: brings the schema of MikroORM to that step.
import { EntitySchema } from "@mikro-orm/core";
import { MikroORM } from "@mikro-orm/libsql";
import { Migration, Migrator } from "@mikro-orm/migrations";
import config from "./mikro-orm.config.mjs";

const step = process.argv[2];
const id = { type: "integer", primary: true };
const Parent = new EntitySchema({ name: "Parent", tableName: "parents", properties: { id, name: { type: "string", nullable: step === "create" } } });
const parent = { kind: "m:1", entity: () => Parent, deleteRule: "cascade" };
const Child = new EntitySchema({ name: "Child", tableName: "children", properties: { id, parent } });

class Drop extends Migration {
  up() {
    this.addSql("drop table `parents`");
  }
}

const migrations = {
  path: "./migrations",
  emit: "js",
  snapshot: false,
  fileName: (time) => `Migration${time}_${step}`,
  ...(step === "drop" && { migrationsList: [Drop] }),
};
const orm = await MikroORM.init({ ...config, entities: [Parent, Child], extensions: [Migrator], migrations });
try {
  if (step === "update") {
    await orm.schema.update();
  } else {
    if (step !== "drop") await orm.migrator.create();
    await orm.migrator.up();
  }
} finally {
  await orm.close();
}
